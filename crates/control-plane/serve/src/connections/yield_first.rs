//! Future wrapper that yields before each poll under load, so that a connection's request handlers
//! run first and their responses are sent in one batch.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Under load, polls a future only after all other runnable tasks have run.
///
/// Each response wakes its connection, and Tokio runs a just-woken task next, so every response
/// would cost one system call here and one at the client. Yielding first batches them (a quarter of
/// the write calls with 512 clients on 12 connections). Without load it would only add latency.
#[derive(Debug)]
pub(crate) struct YieldBeforePoll<F, B> {
    inner: Pin<Box<F>>,
    busy: B,
    /// Whether the task has already yielded before this poll.
    waited: bool,
}

impl<F: Future, B: Fn() -> bool> YieldBeforePoll<F, B> {
    /// `busy` returns whether more responses are likely to be ready soon.
    pub fn new(inner: F, busy: B) -> Self {
        Self { inner: Box::pin(inner), busy, waited: false }
    }
}

impl<F: Future, B: Fn() -> bool + Unpin> Future for YieldBeforePoll<F, B> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        if !self.waited && (self.busy)() {
            self.waited = true;
            // Polling `yield_now` once schedules this task to wake after the other runnable tasks.
            let turn = std::pin::pin!(tokio::task::yield_now());
            if turn.poll(context).is_pending() {
                return Poll::Pending;
            }
        }
        self.waited = false;
        self.inner.as_mut().poll(context)
    }
}

#[cfg(test)]
#[path = "yield_first_test.rs"]
mod tests;
