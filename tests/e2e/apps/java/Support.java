import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.lockfs.LockBusyException;
import io.github.lockfs.LockLostException;
import io.github.lockfs.UnsupportedDaemonException;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.nio.file.Path;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;

/** What the test programs share. */
final class Support {
  private static final long PATIENCE_NANOS = TimeUnit.MINUTES.toNanos(1);

  private Support() {}

  /** Returns the name that the other packages have for an error. */
  static String errorName(Throwable error) {
    if (error instanceof LockBusyException) {
      return "BusyError";
    }
    if (error instanceof LockLostException) {
      return "LostError";
    }
    if (error instanceof UnsupportedDaemonException) {
      return "UnsupportedError";
    }
    return error.getClass().getSimpleName().replace("Exception", "Error");
  }

  /** Appends a line in one write, even if the thread is interrupted. */
  static void appendLine(Path file, String line) {
    try (OutputStream out = new FileOutputStream(file.toFile(), true)) {
      out.write((line + "\n").getBytes(UTF_8));
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  static void check(boolean condition, String expectation) {
    if (!condition) {
      throw new AssertionError("expected that " + expectation);
    }
  }

  static void await(String expectation, Callable<Boolean> condition) throws Exception {
    long start = System.nanoTime();
    while (!condition.call()) {
      check(System.nanoTime() - start < PATIENCE_NANOS, expectation);
      Thread.sleep(10);
    }
  }

  /** A call on a thread of its own. */
  record Background<T>(Thread thread, FutureTask<T> result) {
    static <T> Background<T> start(Callable<T> call) {
      FutureTask<T> result = new FutureTask<>(call);
      Thread thread = new Thread(result);
      thread.setDaemon(true);
      thread.start();
      return new Background<>(thread, result);
    }
  }
}
