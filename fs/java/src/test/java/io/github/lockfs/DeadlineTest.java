package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertFalse;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** To a deadline, a task that blocks the timer's thread looks like a pause of the JVM. */
@Timeout(60)
class DeadlineTest {
  private static final long TICK = Duration.ofMillis(50).toNanos();

  private final CompletableFuture<Void> expiry = new CompletableFuture<>();
  private final Deadline deadline = new Deadline(() -> expiry.complete(null));

  @Test
  void daemonCanAnswerAfterTwoPausesInARow() throws Exception {
    CompletableFuture<Boolean> hasExpiredBeforeAnswer = new CompletableFuture<>();
    Runnable answer = () -> hasExpiredBeforeAnswer.complete(expiry.isDone());
    Threads.schedule(
        Duration.ZERO,
        () -> {
          deadline.extend(System.nanoTime() + TICK, TICK);
          pauseAndThen(() -> pauseAndThen(answer));
        });
    assertFalse(hasExpiredBeforeAnswer.get());
  }

  @Test
  void expiresAfterAPauseIfNoAnswerComes() throws Exception {
    deadline.extend(System.nanoTime() + 20 * TICK, TICK);
    Threads.schedule(Duration.ZERO, () -> pauseUntil(System.nanoTime() + 23 * TICK));
    expiry.get();
  }

  /** The ticks that have become due during the pause run before the next task. */
  private static void pauseAndThen(Runnable next) {
    pauseUntil(System.nanoTime() + 3 * TICK);
    Threads.schedule(Duration.ZERO, next);
  }

  private static void pauseUntil(long time) {
    while (System.nanoTime() - time < 0) {
      LockSupport.parkNanos(time - System.nanoTime());
    }
  }
}
