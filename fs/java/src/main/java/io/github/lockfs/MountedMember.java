package io.github.lockfs;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static java.nio.file.StandardOpenOption.WRITE;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;

/** A member on a mount. See "Register a member" in the manual's protocol.md. */
final class MountedMember implements Member {
  /** The daemon or the directory is gone. An error whose text is not recognized may mean that. */
  private static final Set<Errno> NEEDS_NEW_FILE =
      Set.of(Errno.ENOTCONN, Errno.ECONNABORTED, Errno.ENOENT, Errno.ESTALE, Errno.OTHER);

  private final long id = ThreadLocalRandom.current().nextLong(1, Long.MAX_VALUE);
  private final Directory directory;
  private final String name;
  private final byte[] value;
  private FileChannel file; // null unless the alias is open

  MountedMember(Directory directory, String name, byte[] value) {
    this.directory = directory;
    this.name = name;
    this.value = value;
  }

  @Override
  public String path() {
    return directory.path() + "/" + name;
  }

  @Override
  public void renew(boolean isHealthy, Duration ttl) {
    if (file == null) {
      open();
    }
    try {
      write(isHealthy ? "up ttl=" + ttl.toNanos() + "ns data=" : "failing data=", value);
    } catch (IOException e) {
      if (NEEDS_NEW_FILE.contains(Errno.of(e))) {
        close();
      }
      throw Failures.ofMember(path(), Refusals.explain(directory.path().resolve(name), e));
    }
  }

  @Override
  public void leave() {
    try {
      if (file != null) {
        write("leave", new byte[0]);
      }
    } catch (IOException e) {
      // The close has the same effect, but does not wait for it.
    } finally {
      close();
    }
  }

  private void open() {
    Path alias = directory.path().resolve(".lock@nl,member=" + id).resolve(name);
    try {
      directory.create();
      directory.applySetting();
      file = FileChannel.open(alias, WRITE);
    } catch (IOException e) {
      Path path = directory.path();
      throw Failures.ofDirectory(path.toString(), Refusals.explain(path, e));
    } catch (UnsupportedDaemonException e) {
      throw Failures.ofDirectory(directory.path().toString(), e);
    }
  }

  /** Each write(2) is one request, so it must have all of it. */
  private void write(String head, byte[] data) throws IOException {
    ByteBuffer request = ByteBuffer.allocate(head.length() + data.length);
    request.put(head.getBytes(US_ASCII)).put(data).flip();
    if (file.write(request) == 0) { // EAGAIN
      throw Errno.EBUSY.exception();
    }
  }

  private void close() {
    Outbox.closeQuietly(file);
    file = null;
  }
}
