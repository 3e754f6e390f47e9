package io.github.lockfs;

import java.time.Duration;
import java.util.concurrent.CompletionStage;

/**
 * A lock that was granted. It belongs to this object, so any thread may use or close it. Neither an
 * interrupt nor the garbage collector releases it. Its methods leave an interrupt pending.
 *
 * <p>A lock is <em>lost</em> when its TTL expires, it is revoked, the daemon exits, or a partition
 * or a frozen daemon outlasts the host's lease. Your code keeps running then, so check {@link
 * #isLost} during long work. A paused JVM hears of a loss too late, so also let your storage check
 * the {@link #token}.
 */
public interface HeldLock extends AutoCloseable {
  /**
   * Returns the fencing token, which is greater than that of each earlier holder of the key.
   *
   * @return the token, or 0 for a shared lock
   */
  long token();

  /**
   * Returns the key's value, as of the grant or the last {@link #setValue}.
   *
   * @return a copy of the value, which is empty if there is none
   */
  byte[] value();

  /**
   * Tells whether the value is valid. It is not if an earlier exclusive holder may have left its
   * work half done: its block threw an exception, it lost its lock, or its process ended first.
   * Only setting a value clears that mark. A key without a value has no history, so it starts out
   * invalid, except with {@link Locks#keepingValues}.
   *
   * @return false if the value is marked invalid
   */
  boolean isValid();

  /**
   * Replaces the key's value in one atomic commit, and waits until the cluster has stored it.
   *
   * @param value the new value, of up to 256 KiB unless the cluster has another limit
   * @throws LockLostException if the lock is lost; a commit in progress may still have succeeded
   * @throws LockException if the value is refused, which can mark the old one invalid
   * @throws IllegalStateException if the lock is shared or closed
   */
  void setValue(byte[] value);

  /**
   * Restarts the TTL with which the lock was requested. It asks only the local daemon, and keeps
   * the token.
   *
   * @throws LockLostException if it is too late, or this is a leader that was told to stop
   * @throws IllegalStateException if the lock has no TTL, or is closed
   */
  void renew();

  /**
   * Is like {@link #renew()}, but makes the lock last for another time, until the next renewal.
   *
   * @param ttl how long the lock lasts from now; see {@link Options#withTtl}
   */
  void renew(Duration ttl);

  /**
   * Tells whether the lock is known to be lost, or this is a leader that was told to stop.
   *
   * @return true if the work under this lock must stop
   */
  boolean isLost();

  /**
   * Returns a stage that completes once {@link #isLost} is true. Each of its listeners runs on a
   * pool thread of its own, and may block. It never completes if the lock is closed without a loss.
   *
   * @return the stage
   */
  CompletionStage<Void> lost();

  /**
   * Returns a stage that completes once the lock blocks a request from any host, the daemon starts
   * to shut down, or the lock is lost. A try-lock does not count. Each listener runs on a pool
   * thread of its own, and may block.
   *
   * @return the stage
   */
  CompletionStage<Void> wanted();

  /**
   * Releases the lock. It waits for a frozen daemon for about one session TTL at most. Further
   * calls do nothing.
   *
   * <p>This counts as a normal end, even in a try-with-resources statement whose body has thrown an
   * exception. To have that mark the value invalid, use {@code Locks.withLock}.
   *
   * @throws LockLostException if the lock was lost, so that it may not have protected the work
   */
  @Override
  void close();
}
