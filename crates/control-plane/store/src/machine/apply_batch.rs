//! Command execution: applies a batch of log entries in order, and collects their writes, watch
//! events and lease changes.

use super::apply_error::ApplyError;
use super::check::{self, needs_space};
use super::codec::Counters;
use super::overlay::Overlay;
use super::state_hashes::StateHash;
use super::txn::{self, Changes};
use super::{compact, instances, leases, requests, restore};
use crate::MAX_TXN_READ_BYTES;
use crate::backend::{BackendError, View, Write};
use crate::command::{Command, CommandKind, CommandResult, LeaseGrantRequest, Rejection};
use crate::lessor::LeaseChange;
use crate::staging::RestoreRequest;
use crate::types::{Event, OpResult, Revision, Term, TxnRequest, TxnResponse};
use crate::version::Feature;

/// A Raft log entry, as the state machine sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub term: Term,
    pub index: u64,
    /// `None` for blank and membership entries.
    pub command: Option<Command>,
}

/// A batch of entries being applied; each sees the effects of the earlier ones.
pub(super) struct ApplyBatch<'v, V: View> {
    state: Overlay<'v, V>,
    counters: Counters,
    events: Vec<(Revision, Vec<Event>)>,
    leases: Vec<LeaseChange>,
    /// The state hash after each log entry, with its index.
    contents: Vec<(u64, StateHash)>,
}

/// The results of a batch, other than its backend writes.
pub(super) struct Applied {
    pub counters: Counters,
    pub events: Vec<(Revision, Vec<Event>)>,
    pub leases: Vec<LeaseChange>,
    pub contents: Vec<(u64, StateHash)>,
}

impl<'v, V: View> ApplyBatch<'v, V> {
    pub fn new(state: Overlay<'v, V>, counters: Counters) -> Self {
        Self { state, counters, events: Vec::new(), leases: Vec::new(), contents: Vec::new() }
    }

    pub fn apply(&mut self, entry: &Entry) -> Result<CommandResult, BackendError> {
        // Advance the term first, so that the fence is also checked against this entry's term.
        self.counters.term = self.counters.term.max(entry.term);
        let result = match &entry.command {
            Some(command) => self.command(command)?,
            None => self.result(None, None),
        };
        // One log entry can hold many commands.
        self.contents.pop_if(|(index, _)| *index == entry.index);
        let Counters { revision, content, .. } = self.counters;
        self.contents.push((entry.index, StateHash { revision, content }));
        Ok(result)
    }

    fn command(&mut self, command: &Command) -> Result<CommandResult, BackendError> {
        check::known(command)?;
        if command.request_id.is_empty() {
            return self.decide(command);
        }
        // Deduplicate before fencing, so that a retry in a later term gets the original result.
        if let Some(first) = requests::recall(&self.state, &command.request_id)? {
            return Ok(first);
        }
        let result = self.decide(command)?;
        requests::remember(&mut self.state, &mut self.counters, command, &result)?;
        Ok(result)
    }

    fn decide(&mut self, command: &Command) -> Result<CommandResult, BackendError> {
        match self.execute(command) {
            Ok(txn) => Ok(self.result(txn, None)),
            Err(ApplyError::Rejected(rejection)) => Ok(self.result(None, Some(rejection))),
            Err(ApplyError::Storage(error)) => Err(error),
        }
    }

    fn execute(&mut self, command: &Command) -> Result<Option<TxnResponse>, ApplyError> {
        if command.fence != 0 && command.fence < self.counters.term {
            return Err(Rejection::Fenced(self.counters.term).into());
        }
        check::check(command)?;
        if let Some(member) = self.counters.no_space()
            && needs_space(command)
            && !(command.essential && Feature::EssentialWrites.is_enabled(self.counters.version()))
        {
            return Err(Rejection::NoSpace(member).into());
        }
        let at = self.counters.read_point();
        match &command.kind {
            Some(CommandKind::Txn(request)) => {
                // A stored result is replicated state, so no version may truncate it.
                let limited = command.request_id.is_empty();
                let read_limit = if limited { MAX_TXN_READ_BYTES } else { usize::MAX };
                let done = txn::execute(&mut self.state, request, at, read_limit)?;
                self.changed(done.changes);
                Ok(Some(done.response))
            }
            Some(CommandKind::Batch(request)) => self.batch(&request.txns).map(Some),
            Some(CommandKind::LeaseGrant(request)) => {
                leases::grant(&mut self.state, *request)?;
                let LeaseGrantRequest { id, ttl_seconds } = *request;
                self.leases.push(LeaseChange::Granted { id, ttl_seconds });
                Ok(None)
            }
            Some(CommandKind::LeaseRevoke(request)) => {
                let changes = txn::revoke(&mut self.state, request.id, at)?;
                self.changed(changes);
                self.leases.push(LeaseChange::Revoked { id: request.id });
                Ok(None)
            }
            Some(CommandKind::Register(request)) => {
                instances::register(&mut self.state, *request)?;
                Ok(None)
            }
            Some(CommandKind::Alarm(request)) => {
                self.counters.set_alarm(*request);
                Ok(None)
            }
            Some(CommandKind::Compact(request)) => {
                compact::begin(&mut self.counters, request.revision)?;
                Ok(None)
            }
            Some(CommandKind::Upgrade(request)) => {
                self.counters.upgrade(request.version);
                Ok(None)
            }
            Some(CommandKind::Restore(request)) => self.restore(request).map(Some),
            None => Err(check::unknown("command").into()),
        }
    }

    /// Executes a batch of transactions. `check` has verified that none can be rejected.
    fn batch(&mut self, txns: &[TxnRequest]) -> Result<TxnResponse, ApplyError> {
        let mut responses = Vec::with_capacity(txns.len());
        for request in txns {
            let at = self.counters.read_point();
            let done = txn::execute(&mut self.state, request, at, usize::MAX)?;
            self.changed(done.changes);
            responses.push(OpResult::Txn(done.response).into());
        }
        Ok(TxnResponse { revision: self.counters.revision, succeeded: true, responses })
    }

    fn restore(&mut self, request: &RestoreRequest) -> Result<TxnResponse, ApplyError> {
        if !Feature::LiveRestore.is_enabled(self.counters.version()) {
            return Err(Rejection::Invalid("a restore needs cluster version 3".into()).into());
        }
        let changes = restore::execute(&mut self.state, request, self.counters.read_point())?;
        let succeeded = changes.is_some();
        self.changed(changes.unwrap_or_default());
        Ok(TxnResponse { revision: self.counters.revision, succeeded, responses: Vec::new() })
    }

    /// Records one transaction's changes. The revision advances only if there are any.
    fn changed(&mut self, changes: Changes) {
        let Changes { events, content } = changes;
        if !events.is_empty() {
            self.counters.revision += 1;
            self.counters.content = self.counters.content.wrapping_add(content);
            self.events.push((self.counters.revision, events));
        }
    }

    fn result(&self, txn: Option<TxnResponse>, rejection: Option<Rejection>) -> CommandResult {
        CommandResult { revision: self.counters.revision, txn, rejection }
    }

    pub fn finish(mut self) -> (Vec<Write>, Applied) {
        self.counters.save(&mut self.state);
        let Self { state, counters, events, leases, contents } = self;
        (state.into_ops(), Applied { counters, events, leases, contents })
    }
}
