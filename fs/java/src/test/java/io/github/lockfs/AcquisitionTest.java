package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertInstanceOf;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class AcquisitionTest {
  /** Waits.awaitUninterruptibly explains why a virtual thread must stay away from the timer. */
  @Test
  void callerWaitsForAWithdrawalWithoutTheTimer() {
    Acquisition onFrozenDaemon =
        new Acquisition() {
          @Override
          CompletableFuture<Void> withdraw() {
            return new CompletableFuture<>();
          }
        };
    Semaphore timerMayContinue = new Semaphore(0);
    Threads.schedule(Duration.ZERO, timerMayContinue::acquireUninterruptibly);
    try {
      Caller<Grant> caller = new Caller<>(onFrozenDaemon::await);
      caller.interrupt();
      assertInstanceOf(InterruptedException.class, caller.failure());
    } finally {
      timerMayContinue.release();
    }
  }
}
