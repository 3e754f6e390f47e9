package io.github.lockfs;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;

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
      return result.get();
    } catch (InterruptedException e) {
      cleanUp(CLEANUP_AFTER_INTERRUPT);
      throw e;
    } catch (ExecutionException e) {
      cleanUp(CLEANUP_AFTER_FAILURE);
      throw withCallersStack(e.getCause());
    }
  }

  final Grant awaitUninterruptibly() {
    try {
      return result.join();
    } catch (CompletionException e) {
      cleanUp(CLEANUP_AFTER_FAILURE);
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

  private void cleanUp(Duration limit) {
    Threads.within(limit, withdraw(), null).join();
  }

  private static LockException withCallersStack(Throwable failure) {
    return (LockException) failure.fillInStackTrace();
  }
}
