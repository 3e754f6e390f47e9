package io.github.lockfs;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.file.FileSystemException;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

class ErrnoTest {
  @Test
  void textDecidesAndThePathDoesNot() {
    assertEquals(Errno.EIO, Errno.of(new IOException("Input/output error")));
    assertEquals(Errno.EIO, Errno.of(new IOException("I/O error")));
    IOException stale = new FileSystemException("/Invalid argument", null, "Stale file handle");
    assertEquals(Errno.ESTALE, Errno.of(stale));
  }

  @Test
  void unknownTextIsShownAndCountsAsAnOutage() {
    LockException failure = Failures.ofRequest("/locks/a", new IOException("unheard of"));
    assertInstanceOf(DisconnectedException.class, failure);
    assertTrue(failure.getMessage().contains("unheard of"), failure.getMessage());
  }

  @Test
  void catalogIsReadInItsOwnByteOrderAndCharset() {
    List<String> originals = List.of("", "Input/output error", "Unrelated");
    List<String> translations = List.of("charset=ISO-8859-1\n", "défaut", "autre");
    for (ByteOrder order : List.of(ByteOrder.BIG_ENDIAN, ByteOrder.LITTLE_ENDIAN)) {
      byte[] catalog = makeCatalog(order, originals, translations);
      assertEquals(Map.of("défaut", Errno.EIO), Translations.parse(catalog));
    }
  }

  private static byte[] makeCatalog(
      ByteOrder order, List<String> originals, List<String> translations) {
    int headerSize = 20;
    int tableSize = 8 * originals.size();
    ByteBuffer catalog = ByteBuffer.allocate(1024).order(order);
    catalog.putInt(0x950412de).putInt(0).putInt(originals.size());
    catalog.putInt(headerSize).putInt(headerSize + tableSize);

    int offset = headerSize + 2 * tableSize;
    for (List<String> table : List.of(originals, translations)) {
      for (String text : table) {
        byte[] bytes = text.getBytes(ISO_8859_1);
        catalog.putInt(bytes.length).putInt(offset).put(offset, bytes);
        offset += bytes.length + 1;
      }
    }
    return catalog.array();
  }
}
