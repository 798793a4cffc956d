//! Simulated threads. Blocking code needs a stack of its own, so each is a real thread, but it runs
//! only while the task that stands for it is being polled.

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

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
    static TURN: RefCell<Option<Arc<Turn>>> = const { RefCell::new(None) };
}

type Job = Box<dyn FnOnce() + Send>;

/// Real threads that wait for a job. Most jobs are shorter than the creation of a thread.
static IDLE: parking_lot::Mutex<Vec<Sender<Job>>> = parking_lot::Mutex::new(Vec::new());

fn idle_thread() -> Sender<Job> {
    let idle = IDLE.lock().pop();
    idle.unwrap_or_else(|| {
        let (sender, jobs) = mpsc::channel::<Job>();
        std::thread::spawn(move || jobs.into_iter().for_each(|job| job()));
        sender
    })
}

/// A thread as a future. Each poll runs it until it blocks or exits; dropping it unwinds it.
pub(super) struct Coroutine {
    turn: Arc<Turn>,
}

impl Coroutine {
    pub(super) fn start(work: Job) -> Self {
        let (turn, thread) = (Arc::new(Turn::default()), idle_thread());
        let (exit, runtime, own) = (Exit(Arc::clone(&turn)), Handle::current(), thread.clone());
        // Cannot fail: a thread that has unwound is never idle.
        drop(thread.send(Box::new(move || {
            // Declared first, so that all else is dropped during the thread's last turn.
            let exit = exit;
            let runtime = runtime;
            // The simulated clock is that of the current runtime.
            let _entered = runtime.enter();
            let work = work;
            TURN.set(Some(Arc::clone(&exit.0)));
            exit.0.wait_for_poll();
            work();
            IDLE.lock().push(own);
        })));
        Self { turn }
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
        if !matches!(self.turn.wait_while(|_| false), State::Exited) {
            self.turn.set(State::Killed);
            self.turn.wait_while(|state| !matches!(state, State::Exited));
        }
    }
}

/// Polls `future` on the calling [`Coroutine`], and lets the simulation run while it is pending.
pub(super) fn block_on(mut future: Pin<&mut dyn Future<Output = ()>>) {
    let Some(turn) = TURN.with_borrow(Clone::clone) else { panic!("a task blocked its runtime") };
    while future.as_mut().poll(&mut Context::from_waker(&turn.wait_for_poll())).is_pending() {
        turn.set(State::Paused);
    }
}
