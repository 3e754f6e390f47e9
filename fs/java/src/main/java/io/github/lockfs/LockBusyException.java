package io.github.lockfs;

/** A request with a timeout of zero would have had to wait. */
public final class LockBusyException extends LockException {
  private static final long serialVersionUID = 1;

  /**
   * Creates an exception without a cause.
   *
   * @param message what went wrong, and what to do
   */
  public LockBusyException(String message) {
    super(message);
  }

  /**
   * Creates an exception.
   *
   * @param message what went wrong, and what to do
   * @param cause the underlying failure, or null
   */
  public LockBusyException(String message, Throwable cause) {
    super(message, cause);
  }
}
