package io.github.lockfs;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.nio.channels.FileChannel;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** A directory of keys, and the file calls that set it up. They block. */
record Directory(Path path, boolean keepsValues) {
  static final int PERMISSION_BITS = 07777;

  private static final int SET_GROUP_ID = 02000;
  private static final int STICKY = 01000;

  private static final Set<Path> WARNED = ConcurrentHashMap.newKeySet();

  Directory(Path path, boolean keepsValues) {
    this.path = path.toAbsolutePath().normalize();
    this.keepsValues = keepsValues;
  }

  /** Creates the directory and its parents, but only on a mount that this package can use. */
  void create() throws IOException {
    create(path);
  }

  /** Makes the directory ephemeral, or marks it as one that keeps its values. */
  void applySetting() throws IOException {
    setEphemeral(!keepsValues);
    if (!keepsValues && keepsFiles() && WARNED.add(path)) {
      String message =
          "lockfs: " + path + " had other programs' files, so it is not ephemeral, and key files"
              + " will pile up; give the keys a directory of their own";
      System.Logger logger = System.getLogger(Locks.class.getPackageName());
      logger.log(Level.WARNING, message);
    }
  }

  /** Fails with EIO if the host has no lease. */
  void checkLease() throws IOException {
    Files.readAllBytes(path.resolve(".lock"));
  }

  private void setEphemeral(boolean isEphemeral) throws IOException {
    FileChannel.open(path.resolve(".lock@nl,async,ephemeral=" + (isEphemeral ? 1 : 0))).close();
  }

  /** This changes nothing in a directory that has accepted ephemeral=1. */
  private boolean keepsFiles() {
    try {
      setEphemeral(false);
      return true;
    } catch (IOException e) {
      return false;
    }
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
    if (!stat(directory).isDirectory()) {
      throw Errno.ENOTDIR.exception(); // Java 25 would report the next call's as a missing file.
    }
    stat(directory.resolve(".lock@nl,nodlckwt")); // Only lockfs has this name.
    stat(directory.resolve(".lock@pw,held,feed=1,tag=1,replace")); // EINVAL before version 0.11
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
