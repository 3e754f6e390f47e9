package io.github.lockfs;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ClosedChannelException;
import java.nio.channels.FileChannel;
import java.nio.channels.WritableByteChannel;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;

/** The lines that wait for a channel's writer thread, which sends all of them in one write. */
final class Outbox {
  /** The daemon accepts no lines while too many of its answers are unread. */
  private static final Duration FULL_FEED_PAUSE = Duration.ofMillis(1);

  /** The JDK copies each write to a native buffer, which the thread then keeps. */
  private static final int MAX_WRITE_SIZE = 64 * 1024;

  // The monitor guards all changes of the fields.
  private List<String> lines = new ArrayList<>();
  private volatile WritableByteChannel file;
  private volatile boolean isClosed;

  /** Takes each line as a file name, for as long as there is no file that can be written. */
  private volatile Path directory;

  /** Is never used, but the daemon's fences learn of the JVM's exit from its close. */
  private volatile Closeable readOnlyFile;

  static void closeQuietly(Closeable file) {
    try {
      if (file != null) {
        file.close();
      }
    } catch (IOException e) {
      // The daemon has exited, and the descriptor is closed anyway.
    }
  }

  /** Queues a line without its newline. Each of its characters stands for one byte. */
  synchronized void send(String line) {
    if (isClosed) {
      return;
    }
    lines.add(line);
    if (lines.size() == 1) {
      notify();
    }
  }

  /** Takes a descriptor for requests, and closes it unless it is the first. This method blocks. */
  void offerFile(WritableByteChannel newFile) {
    synchronized (this) {
      if (file == null && !isClosed) {
        file = newFile;
        return;
      }
    }
    closeQuietly(newFile);
  }

  /** Is like {@link #offerFile}, for a read-only mount. */
  void offerReadOnlyFile(Closeable newFile, Path newDirectory) {
    synchronized (this) {
      if (readOnlyFile == null && !isClosed) {
        readOnlyFile = newFile;
        directory = newDirectory;
        return;
      }
    }
    closeQuietly(newFile);
  }

  /** Drops the lines that are left, and ends the writer thread. */
  synchronized void close() {
    isClosed = true;
    lines.clear();
    notify();
  }

  /**
   * Writes lines until the outbox is closed, which onFailure must do.
   *
   * @param beforeClosing runs last, while the descriptors are still open
   */
  void runWriter(Consumer<Throwable> onFailure, Runnable beforeClosing) {
    try {
      while (awaitLines()) {
        deliver(takeLines());
      }
      // Java opens files without O_CLOEXEC, so a child of native code can keep the feed open. This
      // line ends the channel with this thread. If it were sent earlier, an exit of the JVM could
      // end the channel before the close on which fences depend.
      deliver(List.of("thread"));
    } catch (IOException | InterruptedException | RuntimeException | Error e) {
      onFailure.accept(e);
    } finally {
      beforeClosing.run();
      closeQuietly(file);
      closeQuietly(readOnlyFile);
    }
  }

  /** Returns false once the outbox is closed. */
  private synchronized boolean awaitLines() throws InterruptedException {
    while (!isClosed && lines.isEmpty()) {
      wait();
    }
    return !isClosed;
  }

  private synchronized List<String> takeLines() {
    List<String> batch = lines;
    lines = new ArrayList<>();
    return batch;
  }

  /** Without any attached directory, the daemon has no channel that a line could affect. */
  private void deliver(List<String> batch) throws IOException {
    if (file != null) {
      write((String.join("\n", batch) + "\n").getBytes(ISO_8859_1));
    } else if (directory != null) {
      for (String line : batch) {
        openAsName(line);
      }
    }
  }

  /** A FileOutputStream would not tell how much it has written before EAGAIN. */
  private void write(byte[] bytes) throws IOException {
    int offset = 0;
    while (offset < bytes.length) {
      int size = Math.min(bytes.length - offset, MAX_WRITE_SIZE);
      int written = file.write(ByteBuffer.wrap(bytes, offset, size));
      if (written == 0) { // EAGAIN
        pauseBeforeRetry(FULL_FEED_PAUSE);
      }
      offset += written;
    }
  }

  /** An open that fails has made no request. Giving up would lose all of the channel's locks. */
  private void openAsName(String line) throws IOException {
    while (true) {
      try {
        closeQuietly(FileChannel.open(directory.resolve(line)));
        return;
      } catch (IOException e) {
        switch (Errno.of(e)) {
          case EAGAIN -> pauseBeforeRetry(FULL_FEED_PAUSE);
          case EIO, EMFILE, ENFILE, ENOMEM -> pauseBeforeRetry(Threads.OUTAGE_PAUSE);
          default -> throw e;
        }
      }
    }
  }

  private void pauseBeforeRetry(Duration pause) throws ClosedChannelException {
    if (isClosed) {
      throw new ClosedChannelException();
    }
    LockSupport.parkNanos(pause.toNanos());
  }
}
