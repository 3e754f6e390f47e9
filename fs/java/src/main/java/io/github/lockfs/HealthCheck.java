package io.github.lockfs;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.function.Consumer;

/** Calls a member's check again and again, on a thread of its own, and never twice at a time. */
final class HealthCheck {
  private final String path;
  private final Callable<Boolean> check;
  private final Duration ttl;
  private final Consumer<Optional<LockException>> listener;
  private final Wakeup wakeup = new Wakeup();

  // The monitor guards these, and keeps the listener's calls in order.
  private FutureTask<Boolean> currentCall;
  private boolean isStopped;

  /** The listener gets each result, which is empty if the check has passed. It must not block. */
  HealthCheck(
      String path,
      Callable<Boolean> check,
      Duration ttl,
      Consumer<Optional<LockException>> listener) {
    this.path = path;
    this.check = check;
    this.ttl = ttl;
    this.listener = listener;
  }

  void start() {
    Threads.CALLBACKS.execute(this::run);
  }

  synchronized void stop() {
    isStopped = true;
    wakeup.signal();
    if (currentCall != null && !currentCall.isDone()) {
      interrupt(currentCall);
    }
  }

  private void run() {
    for (FutureTask<Boolean> call = nextCall(); call != null; call = nextCall()) {
      long startedAt = System.nanoTime();
      boolean hasPassed = runCall(call);
      Duration pause = hasPassed ? Renewal.interval(ttl) : Renewal.shortInterval(ttl);
      wakeup.await(pause.minusNanos(System.nanoTime() - startedAt));
    }
  }

  /** Returns null once the check is stopped. */
  private synchronized FutureTask<Boolean> nextCall() {
    currentCall = isStopped ? null : new FutureTask<>(check);
    return currentCall;
  }

  private boolean runCall(FutureTask<Boolean> call) {
    Future<?> timer = Threads.schedule(ttl, () -> timeOut(call));
    call.run();
    timer.cancel(false);
    Thread.interrupted(); // The interrupt was meant for this call only.

    Optional<LockException> failure = failureOf(call);
    synchronized (this) {
      listener.accept(failure);
    }
    return failure.isEmpty();
  }

  private synchronized void timeOut(FutureTask<Boolean> call) {
    if (!call.isDone()) {
      listener.accept(Optional.of(newTimeout()));
      interrupt(call);
    }
  }

  /** An interrupt also closes the channel in which the check is waiting, and that can block. */
  private static void interrupt(FutureTask<Boolean> call) {
    Threads.CALLBACKS.execute(() -> call.cancel(true));
  }

  /** The messages leave out an exception's text, so that the same problem is logged only once. */
  private Optional<LockException> failureOf(FutureTask<Boolean> finishedCall) {
    try {
      if (Boolean.TRUE.equals(finishedCall.get())) {
        return Optional.empty();
      }
      return Optional.of(new LockException(path + ": its check fails"));
    } catch (ExecutionException e) {
      String type = e.getCause().getClass().getName();
      return Optional.of(new LockException(path + ": its check fails with " + type, e.getCause()));
    } catch (CancellationException | InterruptedException e) {
      return Optional.of(newTimeout());
    }
  }

  private LockException newTimeout() {
    return new LockException(path + ": its check has not returned within the TTL");
  }
}
