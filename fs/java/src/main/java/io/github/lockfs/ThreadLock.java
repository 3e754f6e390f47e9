package io.github.lockfs;

import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;

/** The view that {@link Locks#asLock} returns. */
final class ThreadLock implements Lock {
  /** How long tryLock waits to learn whether the key is free, even if its own time is shorter. */
  private static final Duration MIN_ANSWER_TIME = Duration.ofSeconds(2);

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
    Duration timeout = Duration.ofNanos(Math.max(unit.toNanos(time), 0));
    boolean isShort = !timeout.isZero() && timeout.compareTo(MIN_ANSWER_TIME) < 0;
    try {
      keep(isShort ? tryThenWait(timeout) : locks.lock(key, timeout));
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
    hold.count--;
    if (hold.count > 0) {
      return;
    }
    HOLDS.remove(owner());
    if (hold.end()) {
      takeBackInterrupt();
    }
    hold.lock.close();
  }

  @Override
  public Condition newCondition() {
    throw new UnsupportedOperationException("a lockfs lock has no conditions");
  }

  @Override
  public String toString() {
    return "Lock[" + key + " in " + locks + "]";
  }

  /** A timeout includes the time for the cluster's answer, so it can expire on a free key. */
  private HeldLock tryThenWait(Duration timeout) throws InterruptedException {
    long startedAt = System.nanoTime();
    Options noWait = Options.DEFAULT.withTimeout(Duration.ZERO);
    Request tryLock = Request.ofThisThread(Keys.name(key), noWait);
    try {
      return locks.acquire(tryLock.withMaxAnswerTime(MIN_ANSWER_TIME));
    } catch (LockBusyException | DisconnectedException e) {
      // An ordinary request also tells a partition, in which it times out, from a daemon's exit.
      long left = timeout.toNanos() - (System.nanoTime() - startedAt);
      return locks.lock(key, Duration.ofNanos(Math.max(left, 1)));
    }
  }

  /** Counts one more hold, if this thread has the lock already. */
  private boolean reenter() {
    Hold hold = HOLDS.get(owner());
    if (hold == null) {
      return false;
    }
    hold.lock.throwIfLost();
    hold.count++;
    return true;
  }

  private void keep(HeldLock lock) {
    Hold hold = new Hold((Grant) lock);
    HOLDS.put(owner(), hold);
    // An interrupt also closes the channel in which the thread is waiting, and that can block.
    hold.lock.reasonToStop().thenRunAsync(hold::interrupt, Threads.CALLBACKS);
  }

  /**
   * Clears the interrupt of a loss, which would otherwise hit whatever the thread does next. If the
   * thread still has another key that is lost, the interrupt stays until that one is unlocked.
   */
  private static void takeBackInterrupt() {
    Thread.interrupted();
    for (Hold other : HOLDS.values()) {
      if (other.thread == Thread.currentThread() && other.lock.isLost()) {
        other.interrupt();
      }
    }
  }

  private Owner owner() {
    return new Owner(Thread.currentThread(), locks.scope(), key);
  }

  private record Owner(Thread thread, Object scope, String key) {}

  private static final class Hold {
    private final Thread thread = Thread.currentThread();
    private final Grant lock;
    private long count = 1;

    /** Guards the fields below. A monitor would pin a virtual thread before Java 24. */
    private final ReentrantLock guard = new ReentrantLock();

    private boolean hasEnded;
    private boolean hasInterrupted;

    Hold(Grant lock) {
      this.lock = lock;
    }

    /** Leaves a pending interrupt alone, so that unlock does not clear somebody else's. */
    void interrupt() {
      guard.lock();
      try {
        if (!hasEnded && !thread.isInterrupted()) {
          hasInterrupted = true;
          thread.interrupt();
        }
      } finally {
        guard.unlock();
      }
    }

    /** Rules out a later interrupt, and returns whether there has been one. */
    boolean end() {
      guard.lock();
      try {
        hasEnded = true;
        return hasInterrupted;
      } finally {
        guard.unlock();
      }
    }
  }
}
