package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.WritableByteChannel;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class OutboxTest {
  private final Outbox outbox = new Outbox();
  private final StringBuilder written = new StringBuilder();
  private final List<Throwable> failures = new ArrayList<>();
  private boolean isFileOpen = true;
  private int writeCount;

  @Test
  void queuedLinesShareOneWrite() {
    runWriter(
        bytes -> {
          outbox.close();
          return bytes.remaining();
        });
    assertEquals("release tag=1\nrelease tag=2\nthread\n", written.toString());
    assertEquals(2, writeCount);
  }

  /** A FileChannel reports EAGAIN as 0 bytes. */
  @Test
  void writerContinuesAfterShortAndRefusedWrites() {
    runWriter(
        bytes -> {
          if (written.toString().endsWith("tag=2")) {
            outbox.close();
          }
          boolean isFeedFull = writeCount % 2 == 0 && written.indexOf("tag=2") < 0;
          return isFeedFull ? 0 : 1;
        });
    assertEquals("release tag=1\nrelease tag=2\nthread\n", written.toString());
    assertEquals(List.of(), failures);
  }

  /** Anything that followed half of a line would become part of that request. */
  @Test
  void closeEndsAWriterThatWaitsForRoom() {
    runWriter(
        bytes -> {
          outbox.close();
          return writeCount == 1 ? 3 : 0;
        });
    assertEquals("rel", written.toString());
  }

  @Test
  void failedWriteIsReported() {
    IOException failure = Errno.ENOTCONN.exception();
    runWriter(
        bytes -> {
          throw failure;
        });
    assertSame(failure, failures.get(0));
  }

  private void runWriter(Daemon daemon) {
    outbox.offerFile(new RequestFile(daemon));
    outbox.send("release tag=1");
    outbox.send("release tag=2");
    outbox.runWriter(failures::add, () -> {});
    assertFalse(isFileOpen, "the writer has closed its file");
  }

  private interface Daemon {
    /** Returns how many of the bytes it accepts. */
    int accept(ByteBuffer bytes) throws IOException;
  }

  private final class RequestFile implements WritableByteChannel {
    private final Daemon daemon;

    RequestFile(Daemon daemon) {
      this.daemon = daemon;
    }

    @Override
    public int write(ByteBuffer bytes) throws IOException {
      writeCount++;
      int count = daemon.accept(bytes);
      for (int i = 0; i < count; i++) {
        written.append((char) bytes.get());
      }
      return count;
    }

    @Override
    public boolean isOpen() {
      return isFileOpen;
    }

    @Override
    public void close() {
      isFileOpen = false;
    }
  }
}
