//! Linearizability checkers for the register, transaction, set and list histories. Requests with an
//! unknown outcome may or may not have taken effect.

use crate::history::Operation;
use crate::invariants::{Findings, Invariant};
use crate::linearizability::{Budget, Lists, Model, Registers, Sets, Transactions, check};

pub(in crate::invariants) const REGISTERS: Invariant = Invariant {
    name: "linearizable registers",
    description: "reads, writes and compare-and-set on a key take effect in one order, each \
                  between its request and its response",
    check: |evidence, findings| check_history::<Registers>(&evidence.registers, findings),
};

pub(in crate::invariants) const TRANSACTIONS: Invariant = Invariant {
    name: "linearizable transactions",
    description: "multi-key transactions are atomic and take effect in one order",
    check: |evidence, findings| check_history::<Transactions>(&evidence.transactions, findings),
};

pub(in crate::invariants) const SETS: Invariant = Invariant {
    name: "linearizable lists of objects",
    description: "a list includes every object whose creation was acknowledged before it, and \
                  none whose deletion was",
    check: |evidence, findings| check_history::<Sets>(&evidence.sets, findings),
};

pub(in crate::invariants) const LISTS: Invariant = Invariant {
    name: "linearizable appends",
    description: "every append appears once, and all readers see the same order",
    check: |evidence, findings| check_history::<Lists>(&evidence.lists, findings),
};

fn check_history<M: Model>(history: &[Operation<M::Input, M::Output>], findings: &mut Findings) {
    let found = check::<M>(history, Budget::default());
    findings.checked = found.checked;
    findings.violations = found.violations;
    findings.not_decided = found.not_decided;
}
