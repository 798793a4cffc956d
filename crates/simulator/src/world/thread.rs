//! Simulated threads. Blocking code needs a stack of its own, so each is a real thread, but it runs
//! only while the task that stands for it is being polled.

use std::cell::OnceCell;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread::{self, JoinHandle};

use tokio::runtime::Handle;

#[derive(Clone, Default)]
enum State {
    #[default]
    Paused,
    /// The thread runs, and its task waits.
    Running(Waker),
    Killed,
    Exited,
}

/// Whose turn it is. Channels would spin and yield the CPU before they sleep, which is slower here.
#[derive(Default)]
struct Turn {
    state: Mutex<State>,
    changed: Condvar,
}

impl Turn {
    fn set(&self, state: State) {
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = state;
        self.changed.notify_one();
    }

    fn wait_while(&self, condition: impl Fn(&State) -> bool) -> State {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let state = self.changed.wait_while(state, |state| condition(state));
        state.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits for the thread's turn, and returns its task's waker. Unwinds if the process is killed.
    fn wait_for_poll(&self) -> Waker {
        match self.wait_while(|state| matches!(state, State::Paused)) {
            State::Running(waker) => waker,
            _ => std::panic::resume_unwind(Box::new("the process was killed")),
        }
    }
}

/// Ends the thread's last turn, also if it panics.
struct Exit(Arc<Turn>);

impl Drop for Exit {
    fn drop(&mut self) {
        self.0.set(State::Exited);
    }
}

thread_local! {
    static TURN: OnceCell<Arc<Turn>> = const { OnceCell::new() };
}

/// A thread as a future. Each poll runs it until it blocks or exits; dropping it unwinds it.
pub(super) struct Coroutine {
    turn: Arc<Turn>,
    thread: Option<JoinHandle<()>>,
}

impl Coroutine {
    pub(super) fn start(work: Box<dyn FnOnce() + Send>) -> Self {
        let turn = Arc::new(Turn::default());
        let (exit, runtime) = (Exit(Arc::clone(&turn)), Handle::current());
        let thread = thread::spawn(move || {
            let exit = exit;
            // The simulated clock is that of the current runtime.
            let _runtime = runtime.enter();
            TURN.with(|turn| turn.get_or_init(|| Arc::clone(&exit.0)).wait_for_poll());
            work();
        });
        Self { turn, thread: Some(thread) }
    }
}

impl Future for Coroutine {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.turn.set(State::Running(context.waker().clone()));
        match self.turn.wait_while(|state| matches!(state, State::Running(_))) {
            State::Paused => Poll::Pending,
            _ => Poll::Ready(()),
        }
    }
}

impl Drop for Coroutine {
    fn drop(&mut self) {
        self.turn.set(State::Killed);
        // The panic hook has recorded a panic, if there was one.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// Polls `future` on the calling [`Coroutine`], and lets the simulation run while it is pending.
pub(super) fn block_on(mut future: Pin<&mut dyn Future<Output = ()>>) {
    let Some(turn) = TURN.with(|turn| turn.get().cloned()) else {
        panic!("a task blocked its runtime")
    };
    while future.as_mut().poll(&mut Context::from_waker(&turn.wait_for_poll())).is_pending() {
        turn.set(State::Paused);
    }
}
