package io.github.lockfs;

import static java.util.concurrent.TimeUnit.DAYS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.Executors;
import java.util.concurrent.locks.Lock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class ThreadLockTest {
  private final FakeLocks locks = new FakeLocks();
  private final Lock lock = locks.asLock("a");

  @Test
  void viewsOfOneKeyShareTheHoldCount() throws Exception {
    lock.lock();
    locks.asLock("a").lockInterruptibly();
    assertTrue(locks.asLock("a").tryLock());
    assertTrue(lock.tryLock(Long.MAX_VALUE, DAYS));
    for (int holds = 4; holds > 0; holds--) {
      assertEquals(1, locks.status("a").holderTokens().size());
      locks.asLock("a").unlock();
    }
    assertEquals(0, locks.status("a").holderTokens().size());
    assertThrows(IllegalMonitorStateException.class, lock::unlock);
  }

  @Test
  void sameKeyInAnotherDirectoryIsAnotherLock() {
    lock.lock();
    assertThrows(IllegalMonitorStateException.class, new FakeLocks().asLock("a")::unlock);
    lock.unlock();
  }

  @Test
  void otherThreadsCanNeitherEnterNorUnlock() throws Exception {
    lock.lock();
    assertFalse(new Caller<>(lock::tryLock).result());
    assertFalse(new Caller<>(() -> lock.tryLock(1, MILLISECONDS)).result());
    assertFalse(new Caller<>(() -> lock.tryLock(-1, MILLISECONDS)).result());
    Caller<Object> stranger = new Caller<>(Executors.callable(lock::unlock));
    assertInstanceOf(IllegalMonitorStateException.class, stranger.failure());
    lock.unlock();
  }

  @Test
  void lockOutlastsAnInterruptAndKeepsIt() throws Exception {
    lock.lock();
    Caller<Boolean> waiter =
        new Caller<>(
            () -> {
              lock.lock();
              lock.unlock();
              return Thread.interrupted();
            });
    Caller.awaitWaiters(locks, "a", 1);
    waiter.interrupt();
    lock.unlock();
    assertTrue(waiter.result());
  }

  @Test
  void pendingInterruptRefusesEvenAReentry() {
    lock.lock();
    Thread.currentThread().interrupt();
    assertThrows(InterruptedException.class, lock::lockInterruptibly);
    Thread.currentThread().interrupt();
    assertThrows(InterruptedException.class, () -> lock.tryLock(1, DAYS));
    lock.unlock();
    assertThrows(IllegalMonitorStateException.class, lock::unlock);
  }

  @Test
  void lossInterruptsTheThreadUntilItsLastLostKeyIsUnlocked() {
    Lock inner = locks.asLock("b");
    lock.lock();
    inner.lock();
    locks.revoke("b");
    assertThrows(InterruptedException.class, () -> Thread.sleep(Long.MAX_VALUE));
    locks.revoke("a");
    assertThrows(LockLostException.class, inner::unlock);
    assertTrue(Thread.currentThread().isInterrupted());
    assertThrows(LockLostException.class, lock::unlock);
    assertFalse(Thread.interrupted());
  }

  @Test
  void unlockAfterALossKeepsAnEarlierInterrupt() {
    lock.lock();
    Thread.currentThread().interrupt();
    locks.revoke("a");
    assertThrows(LockLostException.class, lock::unlock);
    assertTrue(Thread.interrupted());
  }

  @Test
  void lossFailsAReentryAndTheLastUnlock() {
    lock.lock();
    lock.lock();
    locks.revoke("a");
    assertThrows(LockLostException.class, lock::lock);
    lock.unlock();
    assertThrows(LockLostException.class, lock::unlock);

    assertTrue(lock.tryLock());
    lock.unlock();
  }
}
