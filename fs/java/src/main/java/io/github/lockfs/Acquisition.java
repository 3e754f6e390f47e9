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

  final Grant await() throws InterruptedException {
    try {
      Waits.await(result);
    } catch (InterruptedException e) {
      Waits.awaitAtMost(CLEANUP_AFTER_INTERRUPT, withdraw());
      throw e;
    }
    return awaitUninterruptibly();
  }

  final Grant awaitUninterruptibly() {
    try {
      return Waits.join(result);
    } catch (CompletionException e) {
      Waits.awaitAtMost(CLEANUP_AFTER_FAILURE, withdraw());
      throw withCallersStack(e.getCause());
    }
  }

  /** Returns a future for the application. */
  final CompletableFuture<HeldLock> toFuture() {
    CompletableFuture<HeldLock> future = new CompletableFuture<>();
    result.whenCompleteAsync(
        (grant, failure) -> {
          if (failure == null) {
            future.complete(grant);
          } else {
            future.completeExceptionally(failure);
          }
        },
        Threads.CALLBACKS);
    future.whenComplete(
        (lock, failure) -> {
          boolean hasGrant = result.isDone() && !result.isCompletedExceptionally();
          boolean isDelivered = hasGrant && lock == result.join();
          if (!isDelivered) {
            withdraw();
          }
        });
    return future;
  }

  private static LockException withCallersStack(Throwable failure) {
    return (LockException) failure.fillInStackTrace();
  }
}
