package io.github.lockfs;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.List;

/**
 * A line of the daemon's texts, in the form {@code kind name=value name=value}.
 *
 * @param fields the rest of the line, from its first space on, with one character for each byte
 */
record Line(String kind, String fields) {
  static List<Line> parseAll(byte[] bytes, int length) {
    String text = new String(bytes, 0, length, ISO_8859_1);
    List<Line> lines = new ArrayList<>();
    int start = 0;
    while (start < length) {
      int end = findOrEnd(text, '\n', start);
      int kindEnd = Math.min(findOrEnd(text, ' ', start), end);
      lines.add(new Line(text.substring(start, kindEnd), text.substring(kindEnd, end)));
      start = end + 1;
    }
    return lines;
  }

  /** Returns the form that a value has in a field. */
  static String escape(byte[] value) {
    String text = new String(value, ISO_8859_1);
    return text.replace("\\", "\\134").replace(" ", "\\040").replace("\n", "\\012");
  }

  /** Returns 0 if the field is missing. */
  long number(String name) {
    return Long.parseUnsignedLong(findValue(name, "0"));
  }

  /** Returns an empty text if the field is missing. */
  String text(String name) {
    return new String(bytes(name), UTF_8);
  }

  /** Returns no bytes if the field is missing. The daemon's octal escapes are also Java's. */
  byte[] bytes(String name) {
    return findValue(name, "").translateEscapes().getBytes(ISO_8859_1);
  }

  /** Returns the value of the first field with that name. */
  private String findValue(String name, String fallback) {
    for (int space = fields.indexOf(' '); space >= 0; space = fields.indexOf(' ', space + 1)) {
      int nameEnd = space + 1 + name.length();
      if (fields.startsWith(name, space + 1) && fields.startsWith("=", nameEnd)) {
        return fields.substring(nameEnd + 1, findOrEnd(fields, ' ', nameEnd));
      }
    }
    return fallback;
  }

  private static int findOrEnd(String text, char wanted, int start) {
    int position = text.indexOf(wanted, start);
    return position < 0 ? text.length() : position;
  }
}
