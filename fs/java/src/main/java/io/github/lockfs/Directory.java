package io.github.lockfs;

import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;

/** A directory of keys, and the file calls that set it up. They block. */
record Directory(Path path, boolean keepsValues) {
  static final int PERMISSION_BITS = 07777;

  private static final int SET_GROUP_ID = 02000;
  private static final int STICKY = 01000;

  Directory(Path path, boolean keepsValues) {
    this.path = path.toAbsolutePath().normalize();
    this.keepsValues = keepsValues;
  }

  /** Creates the directory and its parents, but only on a mount that this package can use. */
  void create() throws IOException {
    create(path);
  }

  /**
   * Checks the mount as {@link #create} does, but creates nothing.
   *
   * @return whether the directory exists
   */
  boolean checkMount() throws IOException {
    Path closest = findClosest();
    while (true) {
      checkDaemon(closest);
      // If lockfs was mounted just before that check, we have looked at the bare mount point.
      Path checked = closest;
      closest = findClosest();
      if (closest.equals(checked)) {
        return closest.equals(path);
      }
    }
  }

  /** Returns the device and inode to which the path leads. */
  Object identity() throws IOException {
    return stat(path).fileKey();
  }

  /** Tells whether the path no longer has an {@link #identity}. An outage does not count. */
  boolean isReplaced(Object identity) {
    try {
      return !identity.equals(identity());
    } catch (IOException e) {
      return Errno.of(e) == Errno.ENOENT;
    }
  }

  /** Tells the daemon that the directory is for keys, which cannot conflict with other uses. */
  void applySetting() throws IOException {
    FileChannel.open(path.resolve(".lock@nl,async,ephemeral=keys")).close();
  }

  /** Returns the option that says how long a request's file and value live. */
  String lifetimeOption(Request request) {
    if (keepsValues) {
      return "keep";
    }
    return request.isLeader() ? "term" : "key";
  }

  /** Fails with EIO if the host has no lease. */
  void checkLease() throws IOException {
    Files.readAllBytes(path.resolve(".lock"));
  }

  /** Returns the path if it exists, and otherwise its closest parent that does. */
  private Path findClosest() throws IOException {
    Path closest = path;
    while (!exists(closest)) {
      closest = closest.getParent();
    }
    return closest;
  }

  private static void create(Path directory) throws IOException {
    if (!exists(directory)) {
      create(directory.getParent());
      try {
        Files.createDirectory(directory);
        shareWithTeam(directory);
      } catch (FileAlreadyExistsException e) {
        // Somebody else was first.
      }
    }
    checkDaemon(directory);
  }

  /** Refuses a cluster that is too old. It fails with ENOENT outside of the lock view. */
  private static void checkDaemon(Path directory) throws IOException {
    if (!stat(directory).isDirectory()) {
      throw Errno.ENOTDIR.exception(); // Java 25 would report the next call's as a missing file.
    }
    try {
      stat(directory.resolve(".lock@nl,level=6"));
    } catch (IOException e) {
      if (Errno.of(e) != Errno.EINVAL) {
        throw e;
      }
      throw new UnsupportedDaemonException(
          "this package needs lockfs 0.13 at format level 6; upgrade the daemons, and run"
              + " lockfs upgrade --now",
          e);
    }
  }

  /** Lets a team keep its access below its own directory, whatever the umask. */
  private static void shareWithTeam(Path directory) throws IOException {
    int parentMode = (Integer) Files.getAttribute(directory.getParent(), "unix:mode");
    if ((parentMode & (SET_GROUP_ID | STICKY)) == SET_GROUP_ID) {
      Files.setAttribute(directory, "unix:mode", parentMode & PERMISSION_BITS);
    }
  }

  /** Files.exists would take an outage for a missing file. */
  private static boolean exists(Path file) throws IOException {
    try {
      stat(file);
      return true;
    } catch (NoSuchFileException e) {
      if (file.getParent() == null) {
        throw e;
      }
      return false;
    }
  }

  private static BasicFileAttributes stat(Path file) throws IOException {
    return Files.readAttributes(file, BasicFileAttributes.class);
  }
}
