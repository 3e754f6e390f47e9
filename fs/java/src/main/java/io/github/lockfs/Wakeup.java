package io.github.lockfs;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.time.Duration;
import java.util.concurrent.Semaphore;

/** Ends the pause of one background thread, or its next pause if it is busy. */
final class Wakeup {
  private final Semaphore signals = new Semaphore(0);

  void signal() {
    signals.release();
  }

  void await(Duration limit) {
    try {
      signals.tryAcquire(limit.toNanos(), NANOSECONDS);
      signals.drainPermits();
    } catch (InterruptedException e) {
      // Only its owner can stop the thread, so an interrupt is just another signal.
    }
  }
}
