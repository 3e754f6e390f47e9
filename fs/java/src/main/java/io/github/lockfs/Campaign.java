package io.github.lockfs;

import java.lang.System.Logger.Level;
import java.time.Duration;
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
  /** Well above the time for which a restart or a crash leaves a host without its mount. */
  private static final Duration TIME_TO_WARN = Duration.ofSeconds(10);

  private static final String DEAD_MOUNT_ADVICE =
      "; if the daemon is running again, a container's volume still has the old mount: restart the"
          + " container, and use the mount point's parent as its volume; see lockfs help install";

  private final AbstractLocks locks;
  private final Request request;
  private final Work<E> work;
  private boolean hasWarned;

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
    long failuresWithoutMount = 0;
    while (true) {
      Threads.throwIfInterrupted();
      try {
        return locks.start(request).await();
      } catch (DisconnectedException | NotMountedException | LockLostException e) {
        boolean hasNoMount = e instanceof NotMountedException || isDeadMount(e);
        failuresWithoutMount = hasNoMount ? failuresWithoutMount + 1 : 0;
        if (failuresWithoutMount > TIME_TO_WARN.dividedBy(Threads.OUTAGE_PAUSE)) {
          warnOnce(e);
        }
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
      Waits.await(CompletableFuture.anyOf(outcome, lock.reasonToStop()));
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

  private void warnOnce(LockException failure) {
    if (hasWarned) {
      return;
    }
    hasWarned = true;
    String advice = isDeadMount(failure) ? DEAD_MOUNT_ADVICE : "";
    String message = "lockfs: still waiting for a mount: " + failure.getMessage() + advice;
    System.getLogger(Locks.class.getPackageName()).log(Level.WARNING, message);
  }

  private static boolean isDeadMount(LockException failure) {
    return Errno.of(failure.getCause()) == Errno.ENOTCONN;
  }
}
