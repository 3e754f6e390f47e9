package io.github.lockfs;

import java.io.IOException;
import java.nio.file.AccessDeniedException;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.FileSystemException;
import java.nio.file.NoSuchFileException;
import java.util.List;
import java.util.concurrent.CompletionException;

/**
 * The errors of system calls, with their texts in glibc and, where it differs, in musl.
 *
 * <p>A feed reports an error by its number. Java has a class for a few errors, and for the others
 * only the C library's text, in the language of the process.
 */
enum Errno {
  EPERM(1, "Operation not permitted"),
  ENOENT(2, "No such file or directory"),
  EIO(5, "Input/output error", "I/O error"),
  ENXIO(6, "No such device or address"),
  EAGAIN(11, "Resource temporarily unavailable"),
  ENOMEM(12, "Cannot allocate memory", "Out of memory"),
  EACCES(13, "Permission denied"),
  EBUSY(16, "Device or resource busy", "Resource busy"),
  EEXIST(17, "File exists"),
  ENOTDIR(20, "Not a directory"),
  EISDIR(21, "Is a directory"),
  EINVAL(22, "Invalid argument"),
  ENFILE(23, "Too many open files in system"),
  EMFILE(24, "Too many open files", "No file descriptors available"),
  EFBIG(27, "File too large"),
  ENOSPC(28, "No space left on device"),
  EROFS(30, "Read-only file system"),
  ENAMETOOLONG(36, "File name too long", "Filename too long"),
  ENOLCK(37, "No locks available"),
  EOPNOTSUPP(95, "Operation not supported", "Not supported"),
  ECONNABORTED(103, "Software caused connection abort", "Connection aborted"),
  ENOTCONN(107, "Transport endpoint is not connected", "Socket not connected"),
  ETIMEDOUT(110, "Connection timed out", "Operation timed out"),
  ESTALE(116, "Stale file handle"),
  EDQUOT(122, "Disk quota exceeded", "Quota exceeded"),
  OTHER(0);

  private final int number;
  private final List<String> texts;

  Errno(int number, String... texts) {
    this.number = number;
    this.texts = List.of(texts);
  }

  /** Returns the errno behind a failure, which may be null. */
  static Errno of(Throwable wrapped) {
    Throwable failure = unwrap(wrapped);
    if (failure instanceof NumberedException numbered) {
      return numbered.errno;
    } else if (failure instanceof NoSuchFileException) {
      return ENOENT;
    } else if (failure instanceof AccessDeniedException) {
      return EACCES;
    } else if (failure instanceof FileAlreadyExistsException) {
      return EEXIST;
    } else if (failure instanceof IOException e) {
      Errno errno = ofEnglishText(textOf(e));
      return errno != OTHER ? errno : Translations.find(textOf(e));
    }
    return OTHER;
  }

  static Errno ofEnglishText(String text) {
    for (Errno errno : values()) {
      if (errno.texts.contains(text)) {
        return errno;
      }
    }
    return OTHER;
  }

  static String textOf(IOException e) {
    return String.valueOf(e instanceof FileSystemException f ? f.getReason() : e.getMessage());
  }

  static Throwable unwrap(Throwable failure) {
    return failure instanceof CompletionException ? failure.getCause() : failure;
  }

  /** Returns the exception for a number that a feed has reported. */
  static IOException exception(long number) {
    for (Errno errno : values()) {
      if (errno.number == number) {
        return errno.exception();
      }
    }
    return new NumberedException(OTHER, "errno " + number);
  }

  IOException exception() {
    return new NumberedException(this, name());
  }

  private static final class NumberedException extends IOException {
    private static final long serialVersionUID = 1;

    private final Errno errno;

    NumberedException(Errno errno, String message) {
      super(message);
      this.errno = errno;
    }
  }
}
