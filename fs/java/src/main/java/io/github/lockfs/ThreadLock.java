package io.github.lockfs;

import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/** The view that {@link Locks#asLock} returns. */
final class ThreadLock implements Lock {
  /** An entry is used only by its owner's thread. */
  private static final Map<Owner, Hold> HOLDS = new ConcurrentHashMap<>();

  private final AbstractLocks locks;
  private final String key;

  ThreadLock(AbstractLocks locks, String key) {
    this.locks = locks;
    this.key = key;
  }

  @Override
  public void lock() {
    if (!reenter()) {
      keep(locks.lockUninterruptibly(key, Options.DEFAULT));
    }
  }

  @Override
  public void lockInterruptibly() throws InterruptedException {
    Threads.throwIfInterrupted();
    if (!reenter()) {
      keep(locks.lock(key, Options.DEFAULT));
    }
  }

  @Override
  public boolean tryLock() {
    if (reenter()) {
      return true;
    }
    Optional<HeldLock> lock = locks.tryLock(key);
    lock.ifPresent(this::keep);
    return lock.isPresent();
  }

  @Override
  public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
    Threads.throwIfInterrupted();
    if (reenter()) {
      return true;
    }
    try {
      keep(locks.lock(key, Duration.ofNanos(Math.max(unit.toNanos(time), 0))));
      return true;
    } catch (LockBusyException | LockTimeoutException e) {
      return false;
    }
  }

  @Override
  public void unlock() {
    Hold hold = HOLDS.get(owner());
    if (hold == null) {
      throw new IllegalMonitorStateException(
          "this thread does not hold the key " + key + "; unlock it in the thread that locked it");
    }
    if (hold.count() > 1) {
      HOLDS.put(owner(), new Hold(hold.lock(), hold.count() - 1));
    } else {
      HOLDS.remove(owner());
      hold.lock().close();
    }
  }

  @Override
  public Condition newCondition() {
    throw new UnsupportedOperationException("a lockfs lock has no conditions");
  }

  @Override
  public String toString() {
    return "Lock[" + key + " in " + locks + "]";
  }

  /** Counts one more hold, if this thread has the lock already. */
  private boolean reenter() {
    Hold hold = HOLDS.get(owner());
    if (hold == null) {
      return false;
    }
    hold.lock().throwIfLost();
    HOLDS.put(owner(), new Hold(hold.lock(), hold.count() + 1));
    return true;
  }

  private void keep(HeldLock lock) {
    HOLDS.put(owner(), new Hold((Grant) lock, 1));
  }

  private Owner owner() {
    return new Owner(Thread.currentThread(), locks.scope(), key);
  }

  private record Owner(Thread thread, Object scope, String key) {}

  private record Hold(Grant lock, long count) {}
}
