package io.github.lockfs;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.time.Duration;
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
  private Waits() {}

  /** Returns once the future is done, whatever its outcome. */
  static void await(CompletableFuture<?> future) throws InterruptedException {
    if (future.isDone()) {
      return;
    }
    Blocker blocker = new Blocker(future, completionOf(future));
    try {
      ForkJoinPool.managedBlock(blocker); // The holder may need a thread of the caller's pool.
    } catch (RejectedExecutionException e) {
      blocker.block();
    }
  }

  /** Is like {@link CompletableFuture#join}, which leaves an interrupt pending. */
  static <T> T join(CompletableFuture<T> future) {
    try {
      await(future);
    } catch (InterruptedException e) {
      completionOf(future).acquireUninterruptibly();
      Thread.currentThread().interrupt();
    }
    return future.join();
  }

  /**
   * Waits for a limited time, and leaves an interrupt pending.
   *
   * <p>{@link Threads#within} would take the timer's lock outside of a monitor, while requests take
   * it inside one. Before Java 24, that can deadlock: a virtual thread that is first in line for
   * the lock needs a carrier, and those behind it have pinned them all.
   */
  static void awaitAtMost(Duration limit, CompletableFuture<?> future) {
    Semaphore completion = completionOf(future);
    long end = System.nanoTime() + limit.toNanos();
    boolean wasInterrupted = false;
    while (!future.isDone() && end - System.nanoTime() > 0) {
      try {
        completion.tryAcquire(end - System.nanoTime(), NANOSECONDS);
      } catch (InterruptedException e) {
        wasInterrupted = true;
      }
    }
    if (wasInterrupted) {
      Thread.currentThread().interrupt();
    }
  }

  private static Semaphore completionOf(CompletableFuture<?> future) {
    Semaphore completion = new Semaphore(0);
    future.whenComplete((value, failure) -> completion.release());
    return completion;
  }

  private record Blocker(CompletableFuture<?> future, Semaphore completion)
      implements ForkJoinPool.ManagedBlocker {
    @Override
    public boolean block() throws InterruptedException {
      completion.acquire();
      return true;
    }

    @Override
    public boolean isReleasable() {
      return future.isDone();
    }
  }
}
