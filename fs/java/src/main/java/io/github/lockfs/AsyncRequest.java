package io.github.lockfs;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BooleanSupplier;
import java.util.function.Function;

/**
 * The future of one call of {@link Locks#lockAsync}, and the stages that are derived from it.
 *
 * <p>A CompletableFuture skips the action of a stage that was canceled or has timed out, and that
 * may be the action that closes the lock. So if any stage ends before the grant, the request is
 * withdrawn. After the grant, the lock may be in use, and only the application can close it. Each
 * action therefore belongs to a hidden future that nobody can end, and its stage is only a copy.
 */
final class AsyncRequest {
  /** Each stage completes the next in a nested call, so a long chain needs a new stack at times. */
  private static final int MAX_STAGES_PER_STACK = 32;

  private final Acquisition acquisition;
  private final Stage<HeldLock> first = new Stage<>(0);

  /** Is set by the delivery of the outcome or by the withdrawal, whichever comes first. */
  private final AtomicBoolean isDecided = new AtomicBoolean();

  private AsyncRequest(Acquisition acquisition) {
    this.acquisition = acquisition;
  }

  static CompletableFuture<HeldLock> futureOf(Acquisition acquisition) {
    AsyncRequest request = new AsyncRequest(acquisition);
    acquisition.startTimer();
    acquisition.result.whenCompleteAsync(request::deliver, Threads.CALLBACKS);
    return request.first;
  }

  private void deliver(Grant grant, Throwable failure) {
    if (!isDecided.compareAndSet(false, true)) {
      return;
    }
    if (failure != null) {
      first.completeExceptionally(failure);
    } else if (!first.complete(grant)) {
      acquisition.withdraw();
    }
  }

  /** Withdraws before the stage's listeners can block, but lets the stage keep its own outcome. */
  private boolean endStage(BooleanSupplier completion) {
    if (!isDecided.compareAndSet(false, true)) {
      return completion.getAsBoolean();
    }
    acquisition.withdraw();
    try {
      return completion.getAsBoolean();
    } finally {
      first.cancel(false);
    }
  }

  private final class Stage<T> extends InterceptedFuture<T> {
    private final int depth;

    Stage(int depth) {
      this.depth = depth;
    }

    @Override
    <U> CompletableFuture<U> derive(Function<CompletableFuture<T>, CompletableFuture<U>> method) {
      // This includes the first stage, whose listeners must not wait for each other.
      boolean needsThread = depth % MAX_STAGES_PER_STACK == 0;
      Executor executor = needsThread ? Threads.CALLBACKS : Runnable::run;
      Stage<U> next = new Stage<>(depth + 1);
      method.apply(plainCopy(executor)).whenComplete(relayTo(next));
      return next;
    }

    @Override
    public boolean complete(T value) {
      return endStage(() -> super.complete(value));
    }

    @Override
    public boolean completeExceptionally(Throwable failure) {
      return endStage(() -> super.completeExceptionally(failure));
    }

    @Override
    public boolean cancel(boolean mayInterruptIfRunning) {
      return endStage(() -> super.cancel(mayInterruptIfRunning));
    }
  }
}
