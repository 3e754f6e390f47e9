package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Test;

class KeysTest {
  private static final Path VECTORS = Path.of("../client/testdata/keys.json");
  private static final Pattern VECTOR =
      Pattern.compile("\\s*\\{\"key\": \"(.*)\", \"name\": \"(.*)\"},?");
  private static final Pattern ESCAPE = Pattern.compile("\\\\(?:u(\\p{XDigit}{4})|.)");

  @Test
  void namesAreThoseOfTheOtherLanguages() throws IOException {
    List<String> lines = Files.readAllLines(VECTORS);
    List<String> vectors = lines.subList(1, lines.size() - 1); // without the brackets
    assertFalse(vectors.isEmpty());
    for (String line : vectors) {
      Matcher vector = VECTOR.matcher(line);
      assertTrue(vector.matches(), "cannot parse " + line);
      assertEquals(vector.group(2), Locks.keyName(decodeJson(vector.group(1))), line);
    }
  }

  @Test
  void everyCallRefusesAnEmptyOrMalformedKey() {
    FakeLocks locks = new FakeLocks();
    Class<IllegalArgumentException> refusal = IllegalArgumentException.class;
    for (String key : List.of("", "a" + Character.MIN_HIGH_SURROGATE)) {
      assertThrows(refusal, () -> Locks.keyName(key));
      assertThrows(refusal, () -> locks.lock(key, Options.DEFAULT));
      assertThrows(refusal, () -> locks.tryLock(key));
      assertThrows(refusal, () -> locks.lockAsync(key, Options.DEFAULT));
      assertThrows(refusal, () -> locks.asLock(key));
      assertThrows(refusal, () -> locks.lead(key, lock -> {}));
      assertThrows(refusal, () -> locks.revoke(key));
    }
  }

  private static String decodeJson(String text) {
    return ESCAPE.matcher(text).replaceAll(escape -> Matcher.quoteReplacement(decode(escape)));
  }

  private static String decode(MatchResult escape) {
    if (escape.group(1) == null) {
      return escape.group().translateEscapes();
    }
    return String.valueOf((char) Integer.parseInt(escape.group(1), 16));
  }
}
