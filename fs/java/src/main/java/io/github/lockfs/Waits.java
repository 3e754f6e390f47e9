package io.github.lockfs;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.Semaphore;

/**
 * The ways in which a caller's thread waits for a future.
 *
 * <p>CompletableFuture's own get and join will not do. On a thread of the common pool, they run
 * other tasks of that pool meanwhile. Such a task could wait for the very lock that its thread is
 * about to get, or reenter one that its thread holds. They also fail once the pool has reached its
 * limit of threads.
 */
final class Waits {
  /** A time in nanoseconds that stands for no limit. */
  static final long FOREVER = Long.MAX_VALUE;

  private Waits() {}

  /** Returns once the future is done, whatever its outcome, or the time is up. */
  static void await(CompletableFuture<?> future, long nanos) throws InterruptedException {
    if (!future.isDone()) {
      new Blocker(future, nanos).blockManaged();
    }
  }

  /**
   * Is like {@link #await}, but leaves an interrupt pending.
   *
   * <p>{@link Threads#within} would take the timer's lock outside of a monitor, while requests take
   * it inside one. Before Java 24, that can deadlock: a virtual thread that is first in line for
   * the lock needs a carrier, and those behind it have pinned them all.
   */
  static void awaitUninterruptibly(CompletableFuture<?> future, long nanos) {
    if (future.isDone()) {
      return;
    }
    Blocker blocker = new Blocker(future, nanos);
    try {
      blocker.blockManaged();
    } catch (InterruptedException e) {
      blocker.blockUninterruptibly();
      Thread.currentThread().interrupt();
    }
  }

  /** Is like {@link CompletableFuture#join}, which leaves an interrupt pending. */
  static <T> T join(CompletableFuture<T> future) {
    awaitUninterruptibly(future, FOREVER);
    return future.join();
  }

  private record Blocker(CompletableFuture<?> future, long nanos, long start, Semaphore completion)
      implements ForkJoinPool.ManagedBlocker {
    Blocker(CompletableFuture<?> future, long nanos) {
      this(future, nanos, System.nanoTime(), new Semaphore(0));
      future.whenComplete((value, failure) -> completion.release());
    }

    @Override
    public boolean block() throws InterruptedException {
      if (nanos == FOREVER) {
        completion.acquire();
      } else {
        completion.tryAcquire(nanos - (System.nanoTime() - start), NANOSECONDS);
      }
      return true;
    }

    @Override
    public boolean isReleasable() {
      return future.isDone();
    }

    void blockManaged() throws InterruptedException {
      try {
        ForkJoinPool.managedBlock(this); // The holder may need a thread of the caller's pool.
      } catch (RejectedExecutionException e) {
        block();
      }
    }

    void blockUninterruptibly() {
      while (true) {
        try {
          block();
          return;
        } catch (InterruptedException e) {
          // The caller sets the flag again.
        }
      }
    }
  }
}
