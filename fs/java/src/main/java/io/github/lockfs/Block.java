package io.github.lockfs;

/**
 * What a holder does under its lock; see {@link Locks#withLock(String, Options, Block)}.
 *
 * @param <T> the type of the result
 * @param <E> the checked exception that the block can throw, if any
 */
@FunctionalInterface
public interface Block<T, E extends Exception> {
  /**
   * Does the work, on the thread that called {@code withLock}.
   *
   * @param lock the lock, which is closed for you after this method
   * @return the result for {@code withLock}, which may be null
   * @throws E if the work fails
   * @throws InterruptedException if the thread is interrupted while the work is waiting
   */
  T run(HeldLock lock) throws E, InterruptedException;
}
