package io.github.lockfs;

/**
 * What a leader does during one term; see {@link Locks#lead(String, Work)}.
 *
 * @param <E> the checked exception that the work can throw, if any
 */
@FunctionalInterface
public interface Work<E extends Exception> {
  /**
   * Does the leader's work until it is finished, or the thread is interrupted.
   *
   * @param lock the leader's lock, which is closed for you after this method
   * @throws E if the work fails
   * @throws InterruptedException if the leader was told to stop while it was waiting
   */
  void run(HeldLock lock) throws E, InterruptedException;
}
