package io.github.lockfs;

/**
 * Runs an action when the JVM starts to exit, unless the hook was removed by then.
 *
 * <p>The JVM turns SIGTERM, SIGINT and SIGHUP into an orderly exit that stops its threads wherever
 * they are. The daemon cannot tell that from a holder that has finished its work.
 */
final class ExitHook {
  private final Thread thread;
  private volatile boolean isExiting;

  ExitHook(Runnable action) {
    Runnable hook =
        () -> {
          isExiting = true;
          action.run();
        };
    thread = Threads.named("lockfs-exit").newThread(hook);
  }

  /** Is true before the action starts, and also if the hook was added too late for it to run. */
  boolean isExiting() {
    return isExiting;
  }

  void add() {
    try {
      Runtime.getRuntime().addShutdownHook(thread);
    } catch (IllegalStateException e) {
      isExiting = true;
    }
  }

  /** A hook that stays would keep an application server from unloading this package. */
  void remove() {
    try {
      Runtime.getRuntime().removeShutdownHook(thread);
    } catch (IllegalStateException e) {
      // The hooks are running already.
    }
  }
}
