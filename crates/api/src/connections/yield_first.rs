//! Future wrapper that yields before each poll under load, so that a connection's request handlers
//! run first and their responses are sent in one batch.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Polls a future, each time that it is woken while much is going on, after all tasks that can go on
/// at that moment.
///
/// A connection is woken by each of its answers, and tokio runs next what a task has woken: it would
/// send each answer by itself, with a system call here, and another one at the client that receives
/// it. After the others it sends together what they have answered. (A quarter of the calls for
/// writes of 512 clients on 12 connections.) Who is alone would only wait.
#[derive(Debug)]
pub(crate) struct Patient<F, B> {
    inner: Pin<Box<F>>,
    busy: B,
    /// Have the others had their turn?
    waited: bool,
}

impl<F: Future, B: Fn() -> bool> Patient<F, B> {
    /// `busy` says whether others are likely to answer soon.
    pub fn new(inner: F, busy: B) -> Self {
        Self { inner: Box::pin(inner), busy, waited: false }
    }
}

impl<F: Future, B: Fn() -> bool + Unpin> Future for Patient<F, B> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        if !self.waited && (self.busy)() {
            self.waited = true;
            // Its first poll has this task woken when nothing else can go on.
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
