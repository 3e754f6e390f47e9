package io.github.lockfs;

/** The lock was lost while it was held, so another holder may have started. */
public final class LockLostException extends LockException {
  private static final long serialVersionUID = 1;

  /**
   * Creates an exception without a cause.
   *
   * @param message what went wrong, and what to do
   */
  public LockLostException(String message) {
    super(message);
  }

  /**
   * Creates an exception.
   *
   * @param message what went wrong, and what to do
   * @param cause the underlying failure, or null
   */
  public LockLostException(String message, Throwable cause) {
    super(message, cause);
  }
}
