package io.github.lockfs;

/**
 * A request or a lock has failed. The subclasses are the failures that a program may want to
 * handle. This class itself stands for the rest, such as a missing permission or a value that is
 * too large.
 */
public class LockException extends RuntimeException {
  private static final long serialVersionUID = 1;

  /**
   * Creates an exception without a cause.
   *
   * @param message what went wrong, and what to do
   */
  public LockException(String message) {
    super(message);
  }

  /**
   * Creates an exception.
   *
   * @param message what went wrong, and what to do
   * @param cause the underlying failure, or null
   */
  public LockException(String message, Throwable cause) {
    super(message, cause);
  }
}
