package io.github.lockfs;

import java.util.Objects;
import java.util.concurrent.CompletableFuture;

/**
 * One call of {@link Locks#lead}.
 *
 * <p>The work has a thread of its own, because a thread has only one interrupt flag. On the
 * caller's thread, an interrupt that asks the campaign to end could be taken for that of a loss,
 * and both arrive together when a host shuts down.
 */
final class Campaign<E extends Exception> {
  private final AbstractLocks locks;
  private final Request request;
  private final Work<E> work;
  private final OutageWarning warning = new OutageWarning("campaign");

  Campaign(AbstractLocks locks, Request request, Work<E> work) {
    this.locks = locks;
    this.request = request;
    this.work = Objects.requireNonNull(work);
  }

  void run() throws E, InterruptedException {
    while (true) {
      Grant lock = awaitElection();
      Throwable failure;
      try {
        failure = lock.isLost() ? null : serveTerm(lock);
      } finally {
        lock.closeQuietly();
      }
      // The exception's class would not tell, because the work may have lost some other lock.
      if (!lock.isLost() || failure instanceof Error) {
        rethrow(failure);
        return;
      }
      Thread.sleep(Threads.OUTAGE_PAUSE.toMillis());
    }
  }

  private Grant awaitElection() throws InterruptedException {
    warning.reset();
    while (true) {
      try {
        return locks.acquire(request);
      } catch (LockException e) {
        if (!mayPass(e)) {
          throw e;
        }
        warning.note(e);
      }
      Thread.sleep(Threads.OUTAGE_PAUSE.toMillis());
    }
  }

  /** Runs the work to its end, and returns what it has thrown, or null. */
  private Throwable serveTerm(Grant lock) throws InterruptedException {
    CompletableFuture<Throwable> outcome = new CompletableFuture<>();
    Thread thread = new Thread(() -> outcome.complete(runWork(lock)), "lockfs-leader");
    thread.start();
    try {
      Waits.await(CompletableFuture.anyOf(outcome, lock.reasonToStop()), Waits.FOREVER);
    } catch (InterruptedException e) {
      lock.depose("the campaign was interrupted");
      thread.interrupt();
      Throwable failure = Waits.join(outcome);
      if (failure != null && !(failure instanceof InterruptedException)) {
        e.addSuppressed(failure);
      }
      throw e;
    }
    // This is not left to the thread that reports the loss, because an interrupt also closes the
    // channel in which the work is waiting, and that can block.
    if (!outcome.isDone()) {
      thread.interrupt();
    }
    return Waits.join(outcome);
  }

  private Throwable runWork(Grant lock) {
    try {
      work.run(lock);
      return null;
    } catch (Throwable failure) {
      lock.noteFailedWork();
      return failure;
    }
  }

  @SuppressWarnings("unchecked") // The work can throw no other checked exception.
  private void rethrow(Throwable failure) throws E, InterruptedException {
    if (failure instanceof Error error) {
      throw error;
    } else if (failure instanceof InterruptedException interrupt) {
      throw interrupt;
    } else if (failure != null) {
      throw (E) failure;
    }
  }

  private static boolean mayPass(LockException failure) {
    return Failures.isOutage(failure)
        || failure instanceof LockLostException
        || Failures.isAtLimit(failure)
        || Failures.isJvmExhausted(failure);
  }
}
