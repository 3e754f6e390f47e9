import io.github.lockfs.HeldLock;
import io.github.lockfs.Locks;
import io.github.lockfs.Options;
import java.io.InputStream;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;

/**
 * Requests that are abandoned, or come in crowds: Waiters NAME DIR. It prints "ok" if the package
 * copes. See java_traps_test.go.
 */
public final class Waiters {
  private static final String KEY = "order";
  private static final int RACE_COUNT = 200;
  private static final int CROWD_SIZE = 2000;
  private static final int MAX_PLATFORM_THREADS = CROWD_SIZE / 10;

  private final Locks locks;
  private final Observer observer;
  private final AtomicLong lastToken = new AtomicLong();
  private final AtomicLong crowdCount = new AtomicLong();

  private Waiters(Path directory) {
    this.locks = Locks.in(directory);
    this.observer = new Observer(directory);
  }

  public static void main(String[] args) throws Exception {
    Waiters waiters = new Waiters(Path.of(args[1]));
    waiters.lockAndRelease(); // This sets up the directory.
    switch (args[0]) {
      case "interrupted" -> waiters.interruptEachKindOfWait();
      case "races" -> waiters.abandonAroundTheGrant();
      case "virtual-threads" -> waiters.crowdWithVirtualThreads();
      case "ttls" -> waiters.queueWithTtls();
      case "futures" -> waiters.crowdWithFutures();
      default -> throw new IllegalArgumentException("unknown test " + args[0]);
    }
    Support.await("no descriptor is left", () -> waiters.observer.countDescriptors() == 0);
    Support.await("no key's file is left", () -> waiters.observer.countFiles() == 0);
    System.out.println("ok");
  }

  private void interruptEachKindOfWait() throws Exception {
    final InputStream holder = observer.hold(KEY);
    interruptWhileWaiting(this::lockAndRelease);
    interruptWhileWaiting(() -> {
      locks.asLock(KEY).lockInterruptibly();
      return null;
    });
    interruptWhileWaiting(() -> {
      locks.lead(KEY, lock -> Support.check(false, "nobody leads beside the holder"));
      return null;
    });

    Future<HeldLock> future = locks.lockAsync(KEY, Options.DEFAULT);
    Support.await("the future waits", () -> observer.waiters(KEY) == 1);
    future.cancel(false);
    Support.await("the future is withdrawn", () -> observer.waiters(KEY) == 0);
    holder.close();
  }

  private void interruptWhileWaiting(Callable<Void> call) throws Exception {
    Support.Background<Void> waiter = Support.Background.start(call);
    Support.await("the request waits", () -> observer.waiters(KEY) == 1);
    waiter.thread().interrupt();
    Support.check(wasInterrupted(waiter.result()), "the wait ends with InterruptedException");
    Support.await("the request is withdrawn", () -> observer.waiters(KEY) == 0);
  }

  /** The delays span the time that a free key takes, so some fall on each step of a request. */
  private void abandonAroundTheGrant() throws Exception {
    for (int round = 0; round < RACE_COUNT; round++) {
      long delayNanos = 20_000L * round;
      Support.Background<Void> waiter = Support.Background.start(this::lockAndRelease);
      LockSupport.parkNanos(delayNanos);
      waiter.thread().interrupt();
      wasInterrupted(waiter.result());

      CompletableFuture<HeldLock> future = locks.lockAsync(KEY, Options.DEFAULT);
      LockSupport.parkNanos(delayNanos);
      if (!future.cancel(false)) {
        future.get().close();
      }
    }
  }

  private void queueWithTtls() throws Exception {
    Options withTtl = Options.DEFAULT.withTtl(Duration.ofHours(1));
    final InputStream holder = observer.hold(KEY);
    List<Future<HeldLock>> requests = new ArrayList<>();
    for (int i = 0; i < 5; i++) {
      requests.add(locks.lockAsync(KEY, withTtl));
    }
    locks.lock("another key", Options.DEFAULT).close(); // The daemon gets requests in order.
    Support.await("the daemon has a waiter", () -> observer.waiters(KEY) > 0);
    Support.check(observer.waiters(KEY) == 1, "the daemon has only one waiter");

    holder.close();
    for (Future<HeldLock> request : requests) {
      checkAndRelease(request.get());
    }
  }

  /** The holder is a virtual thread too, so it needs a carrier that no waiter occupies. */
  private void crowdWithVirtualThreads() throws Exception {
    ExecutorService threads =
        (ExecutorService) Executors.class.getMethod("newVirtualThreadPerTaskExecutor").invoke(null);
    Callable<Void> waiter = () -> {
      crowdCount.incrementAndGet();
      return lockAndRelease();
    };
    threads.submit(() -> crowd(() -> threads.submit(waiter))).get();
  }

  private void crowdWithFutures() throws Exception {
    crowd(() -> {
      crowdCount.incrementAndGet();
      return locks.lockAsync(KEY, Options.DEFAULT).thenAccept(this::checkAndRelease);
    });
  }

  private Void crowd(Callable<Future<Void>> request) throws Exception {
    List<Future<Void>> requests = new ArrayList<>();
    try (HeldLock lock = locks.lock(KEY, Options.DEFAULT)) {
      for (int i = 0; i < CROWD_SIZE; i++) {
        requests.add(request.call());
      }
      Support.await("the whole crowd has asked", () -> crowdCount.get() == CROWD_SIZE);
      Support.await("the daemon has a waiter", () -> observer.waiters(KEY) > 0);
      int threadCount = Thread.getAllStackTraces().size();
      Support.check(threadCount < MAX_PLATFORM_THREADS, threadCount + " threads are few");

      lock.setValue(new byte[] {1});
      locks.lock("another key", Options.DEFAULT).close();
      Support.check(requests.stream().noneMatch(Future::isDone), "nobody has passed the holder");
      lock.setValue(new byte[0]);
    }
    for (Future<Void> result : requests) {
      result.get();
    }
    return null;
  }

  private Void lockAndRelease() throws InterruptedException {
    checkAndRelease(locks.lock(KEY, Options.DEFAULT));
    return null;
  }

  private void checkAndRelease(HeldLock lock) {
    try (lock) {
      Support.check(lastToken.getAndSet(lock.token()) < lock.token(), "tokens increase");
      Thread.yield();
      Support.check(lastToken.get() == lock.token(), "there is one holder at a time");
    }
  }

  private static boolean wasInterrupted(Future<Void> result) throws Exception {
    try {
      result.get();
      return false;
    } catch (ExecutionException e) {
      if (e.getCause() instanceof InterruptedException) {
        return true;
      }
      throw e;
    }
  }
}
