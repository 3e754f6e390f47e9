package io.github.lockfs;

import java.nio.file.Path;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.Lock;

/**
 * One lock per key, in a directory of a lockfs mount.
 *
 * <p>A key is any non-empty string, and means the same lock on every host and in every language.
 * Threads exclude each other just as processes do. Locks are not reentrant, except through {@link
 * #asLock}, and deadlocks are not detected, so set a timeout if you nest them.
 *
 * <p>An instance is cheap, needs no closing, and works again after an outage. Its first request
 * checks that lockfs is mounted, and creates the directory if it is missing. Any request can fail
 * with one of these:
 *
 * <ul>
 *   <li>{@link NotMountedException} or {@link DisconnectedException}, as while the daemon restarts
 *   <li>{@link UnsupportedDaemonException}, if the daemon is older than version 0.11
 *   <li>{@link LockException} itself, as for a directory that this user cannot write
 *   <li>{@link IllegalArgumentException}, if {@link #keyName} refuses the key
 * </ul>
 */
public interface Locks {
  /**
   * Returns the locks of an ephemeral directory, where a key's file and value are deleted with its
   * last lock. This method does not access the file system.
   *
   * @param directory a directory on a lockfs mount, which is used only for these keys
   * @return the directory's locks
   */
  static Locks in(Path directory) {
    return new MountedLocks(new Directory(directory, false));
  }

  /**
   * Returns the locks of a directory whose keys keep their values. All programs must use a
   * directory in the same way. This method does not access the file system.
   *
   * @param directory a directory on a lockfs mount
   * @return the directory's locks
   */
  static Locks keepingValues(Path directory) {
    return new MountedLocks(new Directory(directory, true));
  }

  /**
   * Returns the name of a key's file, which commands such as {@code lockfs why} take. For example,
   * {@code order:7} becomes {@code order%3A7}.
   *
   * @param key any non-empty string
   * @return the file's name
   * @throws IllegalArgumentException if the key is empty, or has half of a surrogate pair
   */
  static String keyName(String key) {
    return Keys.name(key);
  }

  /**
   * Waits for an exclusive lock.
   *
   * @param key the key to lock
   * @param timeout how long to wait; see {@link Options#withTimeout}
   * @return the lock, which the caller must close
   * @throws InterruptedException if the thread is interrupted, which withdraws the request
   * @throws LockTimeoutException if the timeout expires
   * @throws LockBusyException if the timeout is zero, and the request would have to wait
   */
  HeldLock lock(String key, Duration timeout) throws InterruptedException;

  /**
   * Waits for a lock. The request keeps waiting through a partition, but not through a restart of
   * this host's daemon.
   *
   * @param key the key to lock
   * @param options the request's timeout, mode and TTL
   * @return the lock, which the caller must close
   * @throws InterruptedException if the thread is interrupted, which withdraws the request
   * @throws LockTimeoutException if the timeout expires
   * @throws LockBusyException if the timeout is zero, and the request would have to wait
   */
  HeldLock lock(String key, Options options) throws InterruptedException;

  /**
   * Takes an exclusive lock if that needs no wait for another holder. It does wait for the
   * cluster's answer, for 15 seconds at most. An interrupt has no effect, and stays pending.
   *
   * @param key the key to lock
   * @return the lock, which the caller must close, or nothing if the key is busy
   * @throws DisconnectedException if this host cannot tell whether the key is busy
   */
  Optional<HeldLock> tryLock(String key);

  /**
   * Requests a lock without blocking. The future fails with the exceptions of {@link #lock(String,
   * Options)}. It is completed on a pool thread, where your code may block.
   *
   * <p>Canceling this future, or completing it as {@code orTimeout} does, withdraws the request. If
   * {@code cancel} returns false, it came too late, and you must close the lock. Canceling a
   * dependent stage has no effect on the request.
   *
   * @param key the key to lock
   * @param options the request's timeout, mode and TTL
   * @return the future lock, which the caller must close
   */
  CompletableFuture<HeldLock> lockAsync(String key, Options options);

  /**
   * Returns a view of a key as a reentrant, exclusive lock that belongs to its thread. All views of
   * one key and directory share a thread's hold count.
   *
   * <p>That interface has no fencing token, and no notice of a loss. If the lock was lost, the last
   * {@code unlock} throws {@link LockLostException}, and so does an attempt to reenter it. {@code
   * newCondition} is not supported.
   *
   * @param key the key to lock
   * @return the view, which is not locked yet
   */
  Lock asLock(String key);

  /**
   * Waits to become the leader for a key, and runs the work for as long as this process leads. The
   * campaign continues through outages and daemon restarts.
   *
   * <p>Each term runs on a new thread, while the caller waits. If the lock is lost or about to be,
   * or the daemon starts to shut down, that thread is interrupted, and {@link HeldLock#isLost}
   * becomes true. The work must then end within 2 seconds. Any exception that it throws is
   * discarded, and the campaign starts over.
   *
   * <p>This method ends when the work ends while it still leads. To end it sooner, interrupt the
   * thread that called it. The work is then told as for a loss, but keeps the lock until it ends.
   *
   * @param <E> the checked exception of the work
   * @param key the election's key
   * @param work what the leader does
   * @throws E if the work throws it while it still leads
   * @throws InterruptedException if the calling thread is interrupted; the work has ended by then
   */
  <E extends Exception> void lead(String key, Work<E> work) throws E, InterruptedException;

  /**
   * Is like {@link #lead(String, Work)}, but has a leader that hangs replaced. The work must call
   * {@link HeldLock#renew()} after each round, also when it is idle. When the TTL expires, the
   * successor starts without waiting for the old leader.
   *
   * @param <E> the checked exception of the work
   * @param key the election's key
   * @param ttl how long a term lasts without a renewal; see {@link Options#withTtl}
   * @param work what the leader does
   * @throws E if the work throws it while it still leads
   * @throws InterruptedException if the calling thread is interrupted; the work has ended by then
   */
  <E extends Exception> void lead(String key, Duration ttl, Work<E> work)
      throws E, InterruptedException;
}
