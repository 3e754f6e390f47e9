package io.github.lockfs;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.TimeoutException;

/**
 * Follows a value, a leader or a whole directory; see {@link Locks#watch}.
 *
 * <p>It returns the current state first, and then each new one. It may skip a state that is quickly
 * replaced, but never the last, and never returns the same one twice in a row. While this host
 * cannot tell, as in a partition or while its daemon is down or frozen, it returns an empty
 * Optional once, and then resumes with the current state.
 *
 * <p>A follower creates nothing, and needs no write permission. A missing directory counts as
 * empty, and a path outside of any mount as an outage. Close the follower when you are done,
 * because it keeps the mount busy.
 *
 * @param <T> the type of a state
 */
public interface Follower<T> extends AutoCloseable {
  /**
   * Waits for a state that differs from the last one that this follower has returned.
   *
   * @return the state, or nothing if this host cannot tell or, for a leader, if there is none
   * @throws InterruptedException if the thread is interrupted; the follower remains usable
   * @throws CancellationException if the follower is closed, even during the wait
   * @throws LockException if the directory cannot be followed, as when this user may not list it;
   *     later calls fail in the same way
   */
  Optional<T> next() throws InterruptedException;

  /**
   * Is like {@link #next()}, but limits the wait.
   *
   * @param timeout how long to wait; zero or less returns only a state that has already arrived
   * @return the state, or nothing if this host cannot tell or, for a leader, if there is none
   * @throws InterruptedException if the thread is interrupted; the follower remains usable
   * @throws TimeoutException if there is no new state in time; the follower remains usable
   */
  Optional<T> next(Duration timeout) throws InterruptedException, TimeoutException;

  /** Stops following, without blocking. Any thread may call it, and more than once. */
  @Override
  void close();
}
