import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/** A line of the driver's input. It is flat JSON without escapes, so it needs no real parser. */
record Step(Map<String, String> fields) {
  static final Step LEAVE = new Step(Map.of("op", "leave"));

  private static final Pattern FIELD = Pattern.compile("\"(\\w+)\":(\\[.*?]|\".*?\"|\\w+)");

  static Step parse(String line) {
    return new Step(FIELD.matcher(line).results()
        .collect(Collectors.toMap(field -> field.group(1), Step::plainValue)));
  }

  private static String plainValue(MatchResult field) {
    return field.group(2).replaceAll("[\\[\\]\"]", "");
  }

  String op() {
    return text("op");
  }

  String name() {
    return text("name");
  }

  boolean has(String field) {
    return fields.containsKey(field);
  }

  String text(String field) {
    return fields.getOrDefault(field, "");
  }

  List<String> list(String field) {
    return has(field) ? List.of(text(field).split(",")) : List.of();
  }

  long number(String field) {
    return Long.parseLong(text(field));
  }

  Duration millis(String field) {
    return Duration.ofMillis(number(field));
  }
}
