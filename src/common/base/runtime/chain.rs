//! Tasks that continue on the thread that wakes them.
//!
//! A commit passes through a dozen tasks, each of which works for some microseconds. tokio wakes
//! another thread whenever two tasks are ready, and that costs more than their work. So if one
//! [`chained`] task wakes another, the same thread polls that task next, without the scheduler.
//! Such a *chain* is short: tokio takes over the tasks that are still ready at its end.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::Runtime;
use super::instant::real_now;

/// The time after which a chain polls no more tasks.
const CHAIN_MAX: Duration = Duration::from_millis(1);

thread_local! {
    /// The tasks that this thread polls next; `None` outside a chain.
    static WOKEN: RefCell<Option<VecDeque<Arc<Link>>>> = const { RefCell::new(None) };
}

/// Runs the whole future of a task, and lets chains poll it too. The future must not block, nor use
/// task-local values that were set outside it. A simulation has no chains.
pub async fn chained<T: Send + 'static>(future: BoxFuture<'static, T>) -> T {
    if Runtime::current().is_simulated() {
        return future.await;
    }
    // A panic reaches this task through `output`, and not the thread of the chain.
    let (future, mut output) = future.remote_handle();
    let owner = LinkOwner(Arc::new(Link {
        future: Mutex::new(Some(Box::pin(future))),
        runtime: Handle::current(),
        wakes: AtomicUsize::new(1),
        owner: AtomicWaker::new(),
        is_owners_turn: AtomicBool::new(true),
    }));
    poll_fn(|context| {
        owner.poll(context);
        output.poll_unpin(context)
    })
    .await
}

/// Calls `wake`, and then polls the [`chained`] tasks that it has woken, for at most `limit`.
fn run_chain(limit: Duration, wake: impl FnOnce()) {
    let _chain = Chain(WOKEN.replace(Some(VecDeque::new())));
    let deadline = real_now() + limit;
    wake();
    while let Some(link) = WOKEN.with_borrow_mut(|woken| woken.as_mut()?.pop_front()) {
        // The tasks of the system group have their own threads, and must keep them to themselves.
        let is_foreign = Handle::try_current().is_ok_and(|handle| handle.id() != link.runtime.id());
        if is_foreign || real_now() >= deadline {
            link.wake_owner();
        } else {
            let _runtime = link.runtime.enter();
            link.run();
        }
    }
}

/// Ends a chain even after a panic, and restores the queue of an outer chain.
struct Chain(Option<VecDeque<Arc<Link>>>);

impl Drop for Chain {
    fn drop(&mut self) {
        for link in WOKEN.replace(self.0.take()).into_iter().flatten() {
            link.wake_owner();
        }
    }
}

/// The future of a chained task, and its waker.
struct Link {
    /// `None` once it has ended or was dropped.
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    runtime: Handle,
    /// The wake-ups that no poll has answered yet. Only the first schedules a poll, so no two
    /// threads poll at once.
    wakes: AtomicUsize,
    /// The task in tokio, which polls the future if no chain does.
    owner: AtomicWaker,
    is_owners_turn: AtomicBool,
}

impl Link {
    fn run(self: &Arc<Self>) {
        let answered = self.wakes.load(Ordering::Acquire);
        let waker = Waker::from(self.clone());
        let context = &mut Context::from_waker(&waker);
        let mut future = self.future.lock();
        drop(future.take_if(|future| future.as_mut().poll(context).is_ready()));
        drop(future);
        if self.wakes.fetch_sub(answered, Ordering::AcqRel) > answered {
            self.schedule();
        }
    }

    fn schedule(self: &Arc<Self>) {
        // Destructors may wake tasks while their thread ends.
        let queued = WOKEN.try_with(|woken| {
            let mut woken = woken.borrow_mut();
            woken.as_mut().map(|queue| queue.push_back(self.clone()))
        });
        if !matches!(queued, Ok(Some(()))) {
            self.wake_owner();
        }
    }

    fn wake_owner(&self) {
        self.is_owners_turn.store(true, Ordering::Release);
        self.owner.wake();
    }
}

impl Wake for Link {
    fn wake(self: Arc<Self>) {
        if self.wakes.fetch_add(1, Ordering::AcqRel) == 0 {
            self.schedule();
        }
    }
}

/// Drops the future with its task, although wakers keep the link.
struct LinkOwner(Arc<Link>);

impl LinkOwner {
    fn poll(&self, context: &Context<'_>) {
        self.0.owner.register(context.waker());
        if self.0.is_owners_turn.swap(false, Ordering::AcqRel) {
            run_chain(CHAIN_MAX, || self.0.run());
        }
    }
}

impl Drop for LinkOwner {
    fn drop(&mut self) {
        let future = self.0.future.lock().take();
        drop(future);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;
    use std::thread;

    use futures::future::join_all;
    use tokio::sync::{mpsc, oneshot};

    use super::*;
    use crate::runtime::Task;

    fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> Task<T> {
        Runtime::real().spawn("test", chained(Box::pin(future)))
    }

    #[tokio::test]
    async fn woken_tasks_run_on_the_waking_thread_and_keep_their_panics() {
        let (start, started) = oneshot::channel();
        let (pass, passed) = oneshot::channel();
        let first: Task<()> = spawn(async move {
            started.await.unwrap();
            pass.send(()).unwrap();
            panic!("on purpose");
        });
        let second = spawn(passed.map(|_| thread::current().id()));
        spawn(async {}).await.unwrap();
        let chain = thread::spawn(move || {
            run_chain(Duration::from_secs(3600), || start.send(()).unwrap());
            thread::current().id()
        });
        assert_eq!(chain.join().unwrap(), second.await.unwrap());
        assert!(first.await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn task_that_never_rests_lets_others_run_and_can_be_aborted() {
        let (held, dropped) = oneshot::channel::<()>();
        let busy = spawn(poll_fn(move |context| {
            assert!(!held.is_closed());
            context.waker().wake_by_ref();
            Poll::<()>::Pending
        }));
        spawn(async {}).await.unwrap();
        busy.abort();
        assert!(dropped.await.is_err());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn concurrent_chains_lose_no_wake_up() {
        let (ask, mut asked) = mpsc::channel::<oneshot::Sender<()>>(1);
        let _server = spawn(async move {
            while let Some(reply) = asked.recv().await {
                reply.send(()).unwrap();
            }
        });
        let clients = vec![ask; 8].into_iter().map(|ask| {
            spawn(async move {
                for _ in 0..1000 {
                    let (reply, answer) = oneshot::channel();
                    ask.send(reply).await.unwrap();
                    answer.await.unwrap();
                }
            })
        });
        assert!(join_all(clients).await.iter().all(Result::is_ok));
    }
}
