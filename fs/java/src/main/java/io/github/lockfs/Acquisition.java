package io.github.lockfs;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;

/** A request in progress, on a mount or in the stand-in. */
abstract class Acquisition {
  // How long a caller waits for its request to be gone. A timeout is reported within 0.5 s even if
  // the daemon is frozen, and has used up half of that by now.
  private static final Duration CLEANUP_AFTER_INTERRUPT = Duration.ofMillis(300);
  private static final Duration CLEANUP_AFTER_FAILURE = Duration.ofMillis(100);

  /**
   * Fails with a LockException that belongs to this request alone. The application must not see
   * this future, because its dependents can run on the thread that reads the feed.
   */
  final CompletableFuture<Grant> result = new CompletableFuture<>();

  /**
   * Ends the request without blocking, and releases its lock if it was granted meanwhile.
   *
   * @return a future that completes when nothing is left of the request
   */
  abstract CompletableFuture<Void> withdraw();

  /** Returns the nanoseconds until the request may need {@link #startTimer} in order to end. */
  long nanosUntilOverdue() {
    return Waits.FOREVER;
  }

  /**
   * Makes the request end on time even if the daemon is frozen. A caller that waits puts this off
   * until the request is overdue, so most requests never wake the timer's thread.
   */
  void startTimer() {}

  final Grant await() throws InterruptedException {
    try {
      Waits.await(result, nanosUntilOverdue());
      if (!result.isDone()) {
        startTimer();
        Waits.await(result, Waits.FOREVER);
      }
    } catch (InterruptedException e) {
      Waits.awaitUninterruptibly(withdraw(), CLEANUP_AFTER_INTERRUPT.toNanos());
      throw e;
    }
    return joinResult();
  }

  final Grant awaitUninterruptibly() {
    Waits.awaitUninterruptibly(result, nanosUntilOverdue());
    if (!result.isDone()) {
      startTimer();
    }
    return joinResult();
  }

  private Grant joinResult() {
    try {
      return Waits.join(result);
    } catch (CompletionException e) {
      Waits.awaitUninterruptibly(withdraw(), CLEANUP_AFTER_FAILURE.toNanos());
      throw withCallersStack(e.getCause());
    }
  }

  private static LockException withCallersStack(Throwable failure) {
    return (LockException) failure.fillInStackTrace();
  }
}
