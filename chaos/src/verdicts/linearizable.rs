//! Linearizability checkers for the register, transaction, set and list histories. Requests with an
//! unknown outcome may or may not have taken effect.

use super::{Findings, Promise, budget};
use crate::evidence::Evidence;
use crate::history::Operation;
use crate::linear::{Lists, Model, Registers, Sets, Transactions, check};

pub(super) const REGISTERS: Promise = Promise {
    name: "linearizable registers",
    promise: "reads, writes and compare-and-set on a key take effect in one order, each between \
              its request and its response",
    judge: |evidence: &Evidence| judge::<Registers>(&evidence.registers),
};

pub(super) const TRANSACTIONS: Promise = Promise {
    name: "linearizable transactions",
    promise: "multi-key transactions are atomic and take effect in one order",
    judge: |evidence: &Evidence| judge::<Transactions>(&evidence.transactions),
};

pub(super) const SETS: Promise = Promise {
    name: "linearizable lists of objects",
    promise: "a list includes every object whose creation was acknowledged before it, and none \
              whose deletion was",
    judge: |evidence: &Evidence| judge::<Sets>(&evidence.sets),
};

pub(super) const LISTS: Promise = Promise {
    name: "linearizable appends",
    promise: "every append appears once, and all readers see the same order",
    judge: |evidence: &Evidence| judge::<Lists>(&evidence.lists),
};

fn judge<M: Model>(history: &[Operation<M::Input, M::Output>]) -> Findings {
    let found = check::<M>(history, budget());
    Findings {
        checked: found.checked,
        violations: found.violations,
        not_decided: found.not_decided,
        steps: None,
    }
}
