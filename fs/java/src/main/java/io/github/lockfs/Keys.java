package io.github.lockfs;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLDecoder;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;

/** Turns keys into file names, in the same way as the packages for other languages. */
final class Keys {
  private static final int MAX_NAME_LENGTH = 200;
  private static final int HASHED_PREFIX_LENGTH = 128;
  private static final HexFormat ESCAPE_DIGITS = HexFormat.of().withUpperCase();

  private Keys() {}

  static String name(String key) {
    // getBytes would turn half of a surrogate pair into "?", and so two keys into one.
    if (key.isEmpty() || !UTF_8.newEncoder().canEncode(key)) {
      throw new IllegalArgumentException("a key must be non-empty, well-formed Unicode");
    }
    byte[] bytes = key.getBytes(UTF_8);
    StringBuilder name = new StringBuilder();
    for (byte b : bytes) {
      boolean isLeadingDot = b == '.' && name.isEmpty();
      if (isPlain(b) && !isLeadingDot) {
        name.append((char) b);
      } else {
        name.append('%').append(ESCAPE_DIGITS.toHexDigits(b));
      }
    }
    if (name.length() <= MAX_NAME_LENGTH) {
      return name.toString();
    }
    return name.substring(0, HASHED_PREFIX_LENGTH) + "~" + sha256(bytes);
  }

  /** Returns the key of a file, or else its name if that is truncated, or no key maps to it. */
  static String ofFile(String name) {
    try {
      String key = URLDecoder.decode(name, UTF_8);
      return name(key).equals(name) ? key : name;
    } catch (IllegalArgumentException e) {
      return name; // It has a "%" that starts no escape.
    }
  }

  private static boolean isPlain(byte b) {
    boolean isAscii = b >= 0;
    return isAscii && (Character.isLetterOrDigit(b) || b == '_' || b == '-' || b == '.');
  }

  private static String sha256(byte[] bytes) {
    try {
      return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(bytes));
    } catch (NoSuchAlgorithmException e) {
      throw new AssertionError("every JVM has SHA-256", e);
    }
  }
}
