package io.github.lockfs;

/**
 * The daemon has crashed, is stopping, cannot reach its cluster or has reached a limit. The message
 * says which. A later request, or one on another host, may succeed.
 */
public final class DisconnectedException extends LockException {
  private static final long serialVersionUID = 1;

  /**
   * Creates an exception without a cause.
   *
   * @param message what went wrong, and what to do
   */
  public DisconnectedException(String message) {
    super(message);
  }

  /**
   * Creates an exception.
   *
   * @param message what went wrong, and what to do
   * @param cause the underlying failure, or null
   */
  public DisconnectedException(String message, Throwable cause) {
    super(message, cause);
  }
}
