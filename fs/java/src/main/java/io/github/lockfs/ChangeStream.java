package io.github.lockfs;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;

/**
 * An open {@code DIR/.lock@nl,follow=SUBJECT}. Its methods block while the daemon is frozen.
 *
 * <p>Java has neither O_NONBLOCK nor poll(2), so the feed of the mount's channel says when there is
 * something to read.
 */
final class ChangeStream implements AutoCloseable {
  private static final int READ_SIZE = 16 * 1024;

  private final byte[] buffer = new byte[READ_SIZE];
  private final Channel channel;
  private final long tag = Feed.newTag();
  private FileChannel file;

  private ChangeStream(Channel channel) {
    this.channel = channel;
  }

  /** Opens a stream. The wakeup is signaled when it may have a report, or has ended. */
  static ChangeStream open(Path directory, String options, Wakeup wakeup) throws IOException {
    ChangeStream stream = new ChangeStream(Channel.pin(directory));
    try {
      stream.channel.feed.addStream(stream.tag, wakeup);
      stream.file = stream.channel.openStream(directory, options, stream.tag);
      return stream;
    } catch (IOException | RuntimeException | Error e) {
      stream.close();
      throw e;
    }
  }

  /** Returns the lines of the next report, or none if this host has no news. */
  List<Line> readReport() throws IOException {
    if (channel.hasEnded()) {
      throw Errno.ENOTCONN.exception();
    }
    List<Line> report = new ArrayList<>();
    ByteArrayOutputStream unparsed = new ByteArrayOutputStream();
    while (true) {
      int length = file.read(ByteBuffer.wrap(buffer));
      if (length == 0 && report.isEmpty() && unparsed.size() == 0) { // EAGAIN
        return report;
      } else if (length <= 0) { // The daemon has a whole report ready before it sends any of it.
        throw new EOFException();
      }
      unparsed.write(buffer, 0, length);
      if (buffer[length - 1] == '\n') {
        report.addAll(Line.parseAll(unparsed.toByteArray(), unparsed.size()));
        unparsed.reset();
        String lastKind = report.get(report.size() - 1).kind();
        if (lastKind.equals("end") || lastKind.equals("unknown")) {
          return report;
        }
      }
    }
  }

  @Override
  public void close() {
    Outbox.closeQuietly(file);
    channel.feed.removeStream(tag);
    channel.unpin();
  }
}
