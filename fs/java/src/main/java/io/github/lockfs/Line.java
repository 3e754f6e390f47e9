package io.github.lockfs;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A line of the daemon's texts, in the form {@code kind name=value name=value}. */
record Line(String kind, Map<String, String> fields) {
  private static final Pattern ESCAPE = Pattern.compile("\\\\([0-7]{3})");

  static List<Line> parseAll(byte[] bytes, int length) {
    List<Line> lines = new ArrayList<>();
    for (String line : new String(bytes, 0, length, ISO_8859_1).split("\n")) {
      String[] words = line.split(" ");
      Map<String, String> fields = new HashMap<>();
      for (String word : words) {
        int end = word.indexOf('=');
        if (end > 0) {
          fields.put(word.substring(0, end), word.substring(end + 1));
        }
      }
      lines.add(new Line(words[0], fields));
    }
    return lines;
  }

  /** Returns 0 if the field is missing. */
  long number(String name) {
    return Long.parseUnsignedLong(fields.getOrDefault(name, "0"));
  }

  /** Returns an empty text if the field is missing. */
  String text(String name) {
    Matcher escapes = ESCAPE.matcher(fields.getOrDefault(name, ""));
    String bytes = escapes.replaceAll(escape -> decodeByte(escape.group(1)));
    return new String(bytes.getBytes(ISO_8859_1), UTF_8);
  }

  private static String decodeByte(String octal) {
    return Matcher.quoteReplacement(Character.toString(Integer.parseInt(octal, 8)));
  }
}
