package io.github.lockfs;

import java.time.Duration;

/**
 * A time by which the daemon must have reported a longer lease. Times are those of System.nanoTime.
 *
 * <p>If the JVM itself was paused, as by its collector, it has not heard from a healthy daemon
 * either. A ticking timer tells the two apart: after a late tick, the daemon gets one more tick to
 * answer. That time is counted in steps, so that a second pause uses up only one of them.
 */
final class Deadline {
  private static final int STEPS_PER_TICK = 10;

  private final Runnable onExpiry;
  private volatile long time = System.nanoTime();
  private long tick;
  private boolean mayGrantExtraTick;
  private int extraSteps;
  private boolean isTicking;
  private boolean isStopped;

  Deadline(Runnable onExpiry) {
    this.onExpiry = onExpiry;
  }

  boolean hasPassed() {
    return System.nanoTime() - time >= 0;
  }

  /**
   * Moves the deadline, unless it is later already.
   *
   * @param newTick enough time for a healthy daemon to answer
   */
  synchronized void extend(long newTime, long newTick) {
    if (newTime - time > 0) {
      set(newTime, newTick);
    }
  }

  /** Is like {@link #extend}, but can also make the deadline earlier. */
  synchronized void set(long newTime, long newTick) {
    time = newTime;
    tick = newTick;
    mayGrantExtraTick = true;
    if (!isTicking && !hasPassed()) {
      isTicking = true;
      checkAfter(Math.min(tick, time - System.nanoTime()));
    }
  }

  synchronized void stop() {
    isStopped = true;
  }

  private void checkAfter(long delay) {
    long dueAt = System.nanoTime() + delay;
    Threads.schedule(
        Duration.ofNanos(delay),
        () -> {
          if (hasExpired(dueAt)) {
            onExpiry.run();
          }
        });
  }

  /** Handles one tick, and schedules the next unless the deadline has expired. */
  private synchronized boolean hasExpired(long dueAt) {
    if (isStopped) {
      return false;
    }
    long now = System.nanoTime();
    long left = time - now;
    boolean isLate = now - dueAt > tick;
    if (isLate && left < tick && mayGrantExtraTick) {
      mayGrantExtraTick = false;
      extraSteps = STEPS_PER_TICK;
    }
    if (extraSteps > 0) {
      extraSteps--;
      checkAfter(tick / STEPS_PER_TICK);
    } else if (left > 0) {
      checkAfter(Math.min(tick, left));
    } else {
      isTicking = false;
    }
    return !isTicking;
  }
}
