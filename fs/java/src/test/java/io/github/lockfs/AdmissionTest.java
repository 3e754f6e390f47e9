package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.github.lockfs.Admission.Ticket;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

class AdmissionTest {
  private static final String KEY = "/admission/key";

  private final List<Integer> started = new ArrayList<>();

  @Test
  void tailOfACrowdStartsInOrderAsOthersLeave() {
    List<Ticket> crowd = IntStream.range(0, 100).mapToObj(this::request).toList();
    crowd.forEach(request -> Admission.enter(KEY, request));
    assertEquals(IntStream.range(0, 16).boxed().toList(), started);
    started.clear();

    Ticket other = request(-1);
    Admission.enter("/admission/other", other);
    Admission.leave("/admission/other", other);
    Admission.leave(KEY, crowd.get(17)); // It gives up in the backlog, which makes no room.
    assertEquals(List.of(-1), started);

    Admission.leave(KEY, crowd.get(10));
    Admission.leave(KEY, crowd.get(0));
    assertEquals(List.of(-1, 16, 18), started);
  }

  @Test
  void requestsWithATtlStartOneAtATimeAndKeepTheirPlace() {
    String key = "/admission/ttl";
    List<Ticket> crowd =
        List.of(withTtl(0), request(1), withTtl(2), request(3), withTtl(4), request(5));
    crowd.forEach(request -> Admission.enter(key, request));
    assertEquals(List.of(0, 1), started);

    Admission.leave(key, crowd.get(0));
    assertEquals(List.of(0, 1, 2, 3), started);

    Admission.leave(key, crowd.get(4)); // It gives up in the backlog, where it was in the way.
    assertEquals(List.of(0, 1, 2, 3, 5), started);
  }

  private Ticket request(int number) {
    return new Ticket(Options.DEFAULT, () -> started.add(number));
  }

  private Ticket withTtl(int number) {
    return new Ticket(Options.DEFAULT.withTtl(Duration.ofHours(1)), () -> started.add(number));
  }
}
