use super::super::levels::QueueLimits;
use super::*;

const QUEUES: QueueLimits = QueueLimits { flow: 3, level: 4 };
/// Two seats, and no borrowing.
const SMALL: Limits = Limits { nominal: 2, reserved: 2, max: 2, lendable: 0, queues: QUEUES };

fn ask(
    dispatcher: &Arc<Dispatcher>,
    (level, id): (&str, u64),
    limits: Limits,
    seats: usize,
) -> Result<Seat, Overloaded> {
    dispatcher.enqueue(Flow { level: level.into(), id }, limits, 4, seats)
}

fn runs(seat: &Seat) -> bool {
    seat.started.as_ref().is_none_or(|started| !started.is_empty())
}

#[test]
fn flows_dispatch_round_robin_with_bounded_queues() {
    let dispatcher = Arc::<Dispatcher>::default();
    let ask = |id| ask(&dispatcher, ("a", id), SMALL, 1);
    let mut flood: VecDeque<Seat> = (0..5).map(|_| ask(1).unwrap()).collect();
    assert!(ask(1).is_err(), "the flow's queue is full");
    let other = ask(2).unwrap();
    assert!(ask(3).is_err(), "the level's queues are full");
    assert_eq!((dispatcher.executing(), dispatcher.queued()), (2, 4));
    flood.drain(..2).for_each(drop);
    assert!(runs(&other), "it has overtaken two requests of the flood");
    assert_eq!(flood.iter().map(runs).collect::<Vec<_>>(), [true, false, false]);
    drop((flood, other));
    assert!(dispatcher.state.lock().levels.is_empty());
}

#[test]
fn saturated_flow_does_not_block_others() {
    let dispatcher = Arc::<Dispatcher>::default();
    let limits = Limits { nominal: 8, reserved: 8, max: 8, ..SMALL };
    let seats = [1, 1, 2].map(|id| ask(&dispatcher, ("a", id), limits, 4).unwrap());
    assert_eq!(seats.each_ref().map(runs), [true, false, true]);
}

#[test]
fn lender_keeps_reserve_and_reclaims_seats_first() {
    let dispatcher = Arc::<Dispatcher>::default();
    let borrower = Limits { nominal: 1, reserved: 1, max: 3, lendable: 2, queues: QUEUES };
    let lender = Limits { nominal: 3, ..borrower };
    let mut flood: Vec<Seat> =
        (0..5).map(|_| ask(&dispatcher, ("a", 1), borrower, 1).unwrap()).collect();
    let own = [1, 2].map(|seats| ask(&dispatcher, ("b", 1), lender, seats).unwrap());
    assert_eq!(own.each_ref().map(runs), [true, false]);
    flood.drain(..2).for_each(drop);
    assert!(runs(&own[1]));
    assert_eq!(flood.iter().map(runs).collect::<Vec<_>>(), [true, false, false]);
}

#[test]
fn level_without_queues_rejects_excess_requests() {
    let dispatcher = Arc::<Dispatcher>::default();
    let limits = Limits { queues: QueueLimits::default(), ..SMALL };
    let list = ask(&dispatcher, ("a", 1), limits, 8).unwrap();
    assert!(runs(&list), "a list fits any level that has seats");
    assert!(ask(&dispatcher, ("a", 2), limits, 1).is_err());
}

#[tokio::test(start_paused = true)]
async fn queued_request_times_out() {
    let dispatcher = Arc::<Dispatcher>::default();
    let mut seat = ask(&dispatcher, ("a", 1), Limits { max: 0, ..SMALL }, 1).unwrap();
    assert!(seat.ready().await.is_err());
    drop(seat);
    assert_eq!((dispatcher.executing(), dispatcher.queued()), (0, 0));
}
