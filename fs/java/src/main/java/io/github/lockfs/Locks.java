package io.github.lockfs;

import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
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
 *   <li>{@link UnsupportedDaemonException}, if the cluster has not been upgraded to 0.13
 *   <li>{@link LockException} itself, as for a directory that this user cannot write
 *   <li>{@link IllegalArgumentException}, if {@link #keyName} refuses the key
 * </ul>
 */
public interface Locks {
  /**
   * Returns the locks of a directory. A key has a file there for as long as it has a lock or a
   * value, and a leader's value ends with its term. This method does not access the file system.
   *
   * @param directory a directory on a lockfs mount
   * @return the directory's locks
   */
  static Locks in(Path directory) {
    return new MountedLocks(new Directory(directory, false));
  }

  /**
   * Is like {@link #in}, but a key's file stays even without a value, a new key is {@linkplain
   * HeldLock#isValid valid}, and a leader's value outlasts its term. Programs can use one directory
   * in both ways.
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
   * Runs a block under an exclusive lock; see {@link #withLock(String, Options, Block)}.
   *
   * @param <T> the type of the block's result
   * @param <E> the checked exception of the block
   * @param key the key to lock
   * @param timeout how long to wait; see {@link Options#withTimeout}
   * @param block what to do under the lock
   * @return the block's result
   * @throws E if the block throws it
   * @throws InterruptedException if the wait is interrupted, or the block throws it
   */
  <T, E extends Exception> T withLock(String key, Duration timeout, Block<T, E> block)
      throws E, InterruptedException;

  /**
   * Waits for a lock as {@link #lock(String, Options)} does, runs a block on this thread, and
   * releases the lock. If the block throws anything, the key's value is marked {@linkplain
   * HeldLock#isValid invalid}, so that the next holder knows that the work may be half done.
   *
   * @param <T> the type of the block's result
   * @param <E> the checked exception of the block
   * @param key the key to lock
   * @param options the request's timeout, mode and TTL
   * @param block what to do under the lock
   * @return the block's result
   * @throws E if the block throws it; a loss is then among its suppressed exceptions
   * @throws InterruptedException if the wait is interrupted, or the block throws it
   * @throws LockLostException if the block has returned, but the lock was lost
   */
  <T, E extends Exception> T withLock(String key, Options options, Block<T, E> block)
      throws E, InterruptedException;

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
   * <p>Canceling this future or any stage that is derived from it, or completing one as {@code
   * orTimeout} does, withdraws the request. If the lock has been granted by then, the actions of
   * all those stages still run, so the one that closes the lock is not skipped. If {@code cancel}
   * on this future itself returns false, it came too late, and you must close the lock.
   *
   * <p>A stage of another future, such as one whose {@code thenCompose} returns this one, cannot
   * reach the request. So attach the action that closes the lock before you pass this future on.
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
   * <p>If the lock is lost, its thread is interrupted, and an attempt to reenter throws {@link
   * LockLostException}. So does the last {@code unlock}, which also clears that interrupt.
   *
   * <p>{@code tryLock} takes a free key however short its time is. For that, it waits up to 2
   * seconds for the cluster's answer. The interface has no fencing token, and {@code newCondition}
   * is not supported.
   *
   * @param key the key to lock
   * @return the view, which is not locked yet
   */
  Lock asLock(String key);

  /**
   * Waits to become the leader for a key, and runs the work for as long as this process leads. The
   * campaign continues through outages, daemon restarts, and a lack of descriptors or memory.
   *
   * <p>Each term runs on a new thread, while the caller waits. If the lock is lost or about to be,
   * or the daemon starts to shut down, that thread is interrupted, and {@link HeldLock#isLost}
   * becomes true. The work must then end within 2 seconds. Any exception that it throws is
   * discarded, and the campaign starts over.
   *
   * <p>This method ends when the work ends while it still leads. To end it sooner, interrupt the
   * thread that called it. The work is then told as for a loss, but keeps the lock until it ends.
   *
   * <p>A value that the leader sets is erased when its term ends, unless the locks are from {@link
   * #keepingValues}. Work that throws or loses its lock marks the value invalid.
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

  /**
   * Is like {@link #lead(String, Duration, Work)}, but takes the TTL, if any, from options that can
   * also turn off {@link Options#withInvalidateOnError}.
   *
   * @param <E> the checked exception of the work
   * @param key the election's key
   * @param options the options of each term
   * @param work what the leader does
   * @throws E if the work throws it while it still leads
   * @throws InterruptedException if the calling thread is interrupted; the work has ended by then
   * @throws IllegalArgumentException if the options have a timeout, or are for a shared lock
   */
  <E extends Exception> void lead(String key, Options options, Work<E> work)
      throws E, InterruptedException;

  /**
   * Follows a key's value, which is an empty array while there is none. Like the other calls that
   * return a follower, this one does not block, and takes no lock.
   *
   * @param key the key to follow
   * @return the follower, which the caller must close
   */
  Follower<byte[]> watch(String key);

  /**
   * Follows a key's leader, which is the holder of its exclusive lock. The follower returns an
   * empty Optional if nobody leads, or if this host cannot tell. A leader's value is empty until it
   * has set one, so you never get its predecessor's address. Changes arrive with a delay, so
   * protect other systems from a former leader with its fencing token.
   *
   * @param key the election's key
   * @return the follower, which the caller must close
   */
  Follower<Holder> observe(String key);

  /**
   * Follows all values in the directory that are not empty. Each state is an unmodifiable map by
   * key, in no particular order, and never shows half of a {@code lockfs commit}.
   *
   * <p>It omits subdirectories, and the files that this user may not read. A file that no key maps
   * to is listed under its file name, unless a key has that spelling too. So is a key that {@link
   * #keyName} truncates.
   *
   * @return the follower, which the caller must close
   */
  Follower<Map<String, byte[]>> watchAll();

  /**
   * Is like {@link #watchAll}, but follows the directory's {@linkplain #register members}. The
   * holder of an exclusive lock also counts as a member once it has set its value.
   *
   * @return the follower, which the caller must close
   */
  Follower<Map<String, Holder>> observeAll();

  /**
   * Lists a key as a member of the directory, with a value such as its address, until the
   * registration is closed or the JVM exits. The TTL is 10 seconds.
   *
   * <p>This method returns immediately, and registers in the background once the daemon is up and
   * the name is free. Until then, it logs each new reason as a warning, and keeps trying. The
   * member stays listed through a restart of its daemon of up to a minute. It excludes locks on its
   * own key, but not on its directory.
   *
   * @param key the member's name
   * @param value what its followers get, from 1 byte to 64 KiB
   * @return the registration, which the caller must close
   * @throws IllegalArgumentException if the key or the value's size is invalid
   */
  Registration register(String key, byte[] value);

  /**
   * Is like {@link #register(String, byte[])}, with another TTL.
   *
   * @param key the member's name
   * @param value what its followers get, from 1 byte to 64 KiB
   * @param ttl how long the member stays listed if this process is stopped
   * @return the registration, which the caller must close
   */
  Registration register(String key, byte[] value, Duration ttl);

  /**
   * Is like {@link #register(String, byte[], Duration, Callable)}, with a TTL of 10 seconds.
   *
   * @param key the member's name
   * @param value what its followers get, from 1 byte to 64 KiB
   * @param check tells whether the member is healthy
   * @return the registration, which the caller must close
   */
  Registration register(String key, byte[] value, Callable<Boolean> check);

  /**
   * Is like {@link #register(String, byte[])}, but lists the member only while a check returns
   * true. The check runs on a pool thread, four times per TTL, and at least once a second while it
   * fails. An exception counts as a failure. So does a call that takes longer than the TTL, which
   * is then interrupted. The next call starts only once that one has returned.
   *
   * @param key the member's name
   * @param value what its followers get, from 1 byte to 64 KiB
   * @param ttl how long the member stays listed if this process is stopped or the check hangs
   * @param check tells whether the member is healthy
   * @return the registration, which the caller must close
   */
  Registration register(String key, byte[] value, Duration ttl, Callable<Boolean> check);
}
