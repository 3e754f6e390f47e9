package io.github.lockfs;

import static java.nio.file.StandardOpenOption.WRITE;

import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.ThreadLocalRandom;

/**
 * This JVM's connection to the daemon of one mount. See "Channels" in the manual's protocol.md.
 *
 * <p>A caller queues its request in the {@link Outbox}, and the writer thread sends it. The reader
 * thread gives the answer to the {@link Feed}, which wakes the caller. Each mount has its own
 * threads, so that a frozen daemon delays only its own locks.
 */
final class Channel {
  /** An unused channel is closed, because it keeps the mount busy. */
  private static final Duration MAX_IDLE_TIME = Duration.ofSeconds(1);

  private static final int MAX_ATTACHED_DIRECTORIES = 1024;
  private static final int READ_SIZE = 32 * 1024;

  /** The channel for new requests, by the device number of its mount. */
  private static final Map<Object, Channel> CURRENT = new ConcurrentHashMap<>();

  final Feed feed = new Feed();
  final Outbox outbox = new Outbox();

  /** Runs the file calls that explain a refusal. */
  final Executor inquiries = Threads.newPool("lockfs-inquiry", 16);

  private final long id = ThreadLocalRandom.current().nextLong(1, Long.MAX_VALUE);
  private final Object device;

  // These change only under the monitor.
  private volatile long lastDirectoryNumber;
  private int pinCount = 1; // for the thread that opens it
  private boolean hasEnded;

  private Channel(Object device) {
    this.device = device;
  }

  /**
   * Returns the channel of a directory's mount, and opens one if there is none. It does not count
   * as idle until the caller has called {@link #unpin}. This method blocks.
   */
  static Channel pin(Path directory) throws IOException {
    Object device = deviceOf(directory);
    while (true) {
      Channel current = CURRENT.get(device);
      if (current != null && current.tryPin()) {
        return current;
      }
      Channel fresh = new Channel(device);
      if (fresh.open(directory)) {
        return fresh;
      }
    }
  }

  synchronized void unpin() {
    pinCount--;
    feed.noteUse();
  }

  /** Lets requests name a directory, whose path must have no symbolic links. This method blocks. */
  Attachment attach(Path directory) throws IOException {
    long number = takeDirectoryNumber();
    String alias = ".lock@nl,feed=" + id + ",dir=" + number;
    Path requests = directory.resolve(alias).resolve("requests");
    try {
      outbox.offerFile(FileChannel.open(requests, WRITE));
      return new Attachment(this, number, true, directory.toString());
    } catch (IOException e) {
      if (Errno.of(e) == Errno.ENXIO) {
        retire(); // The daemon does not know this channel.
      }
      if (Errno.of(e) != Errno.EROFS) {
        throw e;
      }
    }
    Path byName = findMountPoint(directory).resolve(alias);
    outbox.offerReadOnlyFile(FileChannel.open(requests), byName);
    return new Attachment(this, number, false, directory.toString());
  }

  /** Opens a directory's stream of changes, which reports to the feed. This method blocks. */
  FileChannel openStream(Path directory, String options, long tag) throws IOException {
    String alias = ".lock@nl," + options + ",feed=" + id + ",tag=" + tag;
    try {
      return FileChannel.open(directory.resolve(alias));
    } catch (IOException e) {
      if (Errno.of(e) == Errno.ENXIO) {
        retire(); // The daemon does not know this channel.
      }
      throw e;
    }
  }

  synchronized boolean hasEnded() {
    return hasEnded;
  }

  /**
   * Sends a request's first line, and returns false if its directory must be attached again. The
   * monitor keeps the line ahead of the one that detaches the directory.
   */
  synchronized boolean add(ChannelLock lock, Attachment attachment, String line) {
    if (hasEnded || isDetached(attachment)) {
      return false;
    }
    feed.join(lock);
    outbox.send(line);
    return true;
  }

  /** Tells whether new requests should still use an attachment. */
  boolean isCurrent(Attachment attachment) {
    return CURRENT.get(device) == this && !isDetached(attachment);
  }

  private boolean isDetached(Attachment attachment) {
    return lastDirectoryNumber - attachment.number() >= MAX_ATTACHED_DIRECTORIES;
  }

  /** Makes later requests open a new channel. This one keeps serving those that it has. */
  private void retire() {
    CURRENT.remove(device, this);
  }

  private synchronized boolean tryPin() {
    pinCount++;
    return !hasEnded;
  }

  /** Returns false if another thread has opened the mount's channel first. */
  private boolean open(Path directory) throws IOException {
    FileChannel file = FileChannel.open(directory.resolve(".lock@events,feed=" + id));
    if (CURRENT.putIfAbsent(device, this) != null) {
      file.close();
      return false;
    }
    try {
      // After a crash, the next daemon keeps the old locks only while the old mount is in use.
      Threads.startUninterruptible(
          "lockfs-writer", () -> outbox.runWriter(this::end, feed::awaitLostHolders));
      Threads.startUninterruptible("lockfs-reader", () -> runReader(file));
      return true;
    } catch (RuntimeException | OutOfMemoryError e) {
      end(e);
      file.close();
      throw e;
    }
  }

  /** Numbers are never reused, and only the latest ones stay attached. */
  private synchronized long takeDirectoryNumber() {
    lastDirectoryNumber++;
    if (lastDirectoryNumber > MAX_ATTACHED_DIRECTORIES) {
      outbox.send("detach dir=" + (lastDirectoryNumber - MAX_ATTACHED_DIRECTORIES));
    }
    if (lastDirectoryNumber == Integer.MAX_VALUE) {
      retire(); // The daemon accepts only 32 bits.
    }
    return lastDirectoryNumber;
  }

  private void runReader(FileChannel file) {
    try {
      // This is no field, because remembered directories refer to channels that have ended.
      byte[] buffer = new byte[READ_SIZE];
      while (!endIfIdle()) {
        feed.readReport(file, buffer);
      }
      end(Errno.ENXIO.exception());
    } catch (IOException | RuntimeException | Error e) {
      end(e);
    } finally {
      Outbox.closeQuietly(file);
    }
  }

  /** Without requests, every release has been answered, so no line that matters is unwritten. */
  private synchronized boolean endIfIdle() {
    if (pinCount == 0 && feed.isUnusedFor(MAX_IDLE_TIME)) {
      retire();
      hasEnded = true;
    }
    return hasEnded;
  }

  /** Tells the holders first, because the daemon frees their locks once the feed is closed. */
  private void end(Throwable cause) {
    synchronized (this) {
      retire();
      hasEnded = true;
    }
    try {
      feed.end(cause);
    } finally {
      outbox.close();
    }
  }

  /** Unlike a directory of keys, the mount point cannot be removed while we depend on it. */
  private Path findMountPoint(Path directory) throws IOException {
    Path top = directory;
    while (top.getParent() != null && deviceOf(top.getParent()).equals(device)) {
      top = top.getParent();
    }
    return top;
  }

  private static Object deviceOf(Path file) throws IOException {
    return Files.getAttribute(file, "unix:dev");
  }

  /**
   * A directory that a channel's requests can name by its number.
   *
   * @param isWritable false on a read-only mount
   * @param realPath the directory's path without symbolic links
   */
  record Attachment(Channel channel, long number, boolean isWritable, String realPath) {}
}
