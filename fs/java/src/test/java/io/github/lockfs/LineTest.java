package io.github.lockfs;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import org.junit.jupiter.api.Test;

class LineTest {
  @Test
  void fieldIsFoundByItsWholeNameInItsOwnLine() {
    List<Line> lines = parse("future\ndone tags=9 valid=1 id=2 tag=7\nlost reason=caf\\303\\251\n");
    assertEquals(List.of("future", "done", "lost"), lines.stream().map(Line::kind).toList());
    assertEquals(0, lines.get(0).number("tag"));
    assertEquals(7, lines.get(1).number("tag"));
    assertEquals(2, lines.get(1).number("id"));
    assertEquals("", lines.get(1).text("reason"));
    assertEquals("café", lines.get(2).text("reason"));
  }

  @Test
  void everyByteSurvivesEscapingEvenBeforeADigit() {
    for (int i = 0; i < 256; i++) {
      byte[] value = {(byte) i, '1'};
      Line line = parse("value data=" + Line.escape(value) + " tag=1\n").get(0);
      assertArrayEquals(value, line.bytes("data"));
    }
  }

  private static List<Line> parse(String text) {
    return Line.parseAll(text.getBytes(ISO_8859_1), text.length());
  }
}
