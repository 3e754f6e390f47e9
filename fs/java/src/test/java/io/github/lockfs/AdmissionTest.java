package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

class AdmissionTest {
  private static final Path KEY = Path.of("/admission/key");

  private final List<Integer> started = new ArrayList<>();

  @Test
  void tailOfACrowdStartsInOrderAsOthersLeave() {
    List<Runnable> crowd = IntStream.range(0, 100).mapToObj(this::request).toList();
    crowd.forEach(request -> Admission.enter(KEY, request));
    assertEquals(IntStream.range(0, 16).boxed().toList(), started);
    started.clear();

    Runnable other = request(-1);
    Admission.enter(KEY.resolveSibling("other"), other);
    Admission.leave(KEY.resolveSibling("other"), other);
    Admission.leave(KEY, crowd.get(17)); // It gives up in the backlog, which makes no room.
    assertEquals(List.of(-1), started);

    Admission.leave(KEY, crowd.get(10));
    Admission.leave(KEY, crowd.get(0));
    assertEquals(List.of(-1, 16, 18), started);
  }

  private Runnable request(int number) {
    return () -> started.add(number);
  }
}
