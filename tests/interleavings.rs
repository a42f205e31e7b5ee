//! Concurrency tests of the runtime's shared state, under all that the memory model allows. `loom`
//! runs each scenario once for every interleaving with up to three preemptions. The source files
//! are those of the library, with loom's locks and atomics in place of the usual ones.

/// In place of `src/util/sync.rs`.
mod util {
    pub(crate) mod sync {
        pub(crate) use loom::sync::atomic::{AtomicBool, Ordering};
        pub(crate) use loom::sync::{Mutex, MutexGuard};

        pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
            mutex.lock().expect("no scene panics")
        }
    }
}

/// In place of the crate of the protocol.
mod protocol {
    pub(crate) mod engine {
        pub(crate) use crate::queue::Queue;
    }
}

#[allow(dead_code, reason = "the program uses the rest")]
#[path = "../src/runtime/inbox/batch.rs"]
mod batch;
#[allow(dead_code, unreachable_pub, reason = "the protocol uses the rest")]
#[path = "../crates/protocol/src/engine/containers/queue.rs"]
mod queue;
#[allow(dead_code, reason = "the program uses the rest")]
#[path = "../src/runtime/actor/slot/turns.rs"]
mod turns;

use batch::BatchBuffer;
use loom::sync::Arc;
use loom::thread;
use turns::Turns;

fn explore(scene: impl Fn() + Sync + Send + 'static) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(3);
    model.check(scene);
}

/// Drains the inbox as the driver of a shard does.
fn read(batch: &BatchBuffer<u8>, read: &mut Vec<u8>) {
    let mut items = Vec::new();
    while batch.take(&mut items) {
        read.append(&mut items);
    }
}

/// No lost wakeup: a thread that puts an item either reads it, or finds another reader that will.
#[test]
fn no_item_is_left_in_the_inbox_of_a_shard_that_sleeps() {
    explore(|| {
        let batch = Arc::new(BatchBuffer::new());
        let send = |items: [u8; 2]| {
            let batch = Arc::clone(&batch);
            move || {
                let mut mine = Vec::new();
                for item in items {
                    assert!(batch.put(item));
                    if batch.claim() {
                        read(&batch, &mut mine);
                    }
                }
                mine
            }
        };
        let other = thread::spawn(send([1, 2]));
        let mut all = send([3, 4])();
        all.extend(other.join().expect("it does not panic"));
        all.sort_unstable();
        assert_eq!(all, [1, 2, 3, 4], "each is read once");
        assert!(!batch.has_items());
    });
}

/// An actor whose state is the list of the calls that it has handled.
type Actor = Turns<Vec<u8>, u8, ()>;

/// Runs the queue as a task of the shard does.
fn run(actor: &Actor) {
    while let Some((mut handled, call)) = actor.next(|_, _| 0) {
        handled.push(call);
        actor.release(handled);
    }
}

/// The shard queues calls, while a client calls the actor directly. Each call is handled once, and
/// those of the shard in order.
#[test]
fn every_call_of_an_actor_is_handled_once_and_in_order() {
    explore(|| {
        let actor = Arc::new(Actor::new(Vec::new()));
        let of_client = Arc::clone(&actor);
        let client = thread::spawn(move || {
            let Some(mut handled) = of_client.take_idle() else {
                // The client leaves the call to the shard.
                return false;
            };
            handled.push(9);
            if of_client.release(handled) {
                run(&of_client);
            }
            true
        });
        for call in [1, 2] {
            if actor.queue(call) {
                run(&actor);
            }
        }
        let was_idle = client.join().expect("it does not panic");
        let mut handled = actor.take_idle().expect("nothing is left to do");
        let of_client = handled.iter().filter(|call| **call == 9).count();
        assert_eq!(of_client, usize::from(was_idle));
        handled.retain(|call| *call != 9);
        assert_eq!(handled, [1, 2]);
    });
}

/// An actor is killed while its handler waits. Either the task continues, or the killer gets the
/// waiting call back, never both.
#[test]
fn a_handler_that_waits_is_ended_or_goes_on_and_not_both() {
    explore(|| {
        let actor = Arc::new(Actor::new(Vec::new()));
        let handled = actor.take_idle().expect("it is idle");
        let killed = Arc::clone(&actor);
        let killer = thread::spawn(move || killed.end().is_some_and(|left| left.waiting.is_some()));
        let goes_on = actor.wait(|| ()) && actor.end_wait().is_some();
        if goes_on {
            actor.release(handled);
        }
        let given_back = killer.join().expect("it does not panic");
        assert!(!(goes_on && given_back));
        assert!(actor.take_idle().is_none(), "it has ended");
    });
}
