package qiao.dubbo;

import com.google.protobuf.StringValue;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.dubbo.config.annotation.DubboService;

/** A desk that counts its calls. */
@DubboService(interfaceClass = Desk.class, protocol = {"dubbo", "tri"})
public class JavaDesk implements Desk {
    /** An exception whose class Go does not know. */
    public static class SoldOut extends RuntimeException {
        private static final long serialVersionUID = 1;

        SoldOut(String message) {
            super(message, new IllegalStateException("no stock"));
        }
    }

    private final AtomicInteger calls = new AtomicInteger();

    @Override
    public String text(String exception) {
        nothing(exception);
        return "text";
    }

    @Override
    public long number(String exception) {
        nothing(exception);
        return calls.get();
    }

    @Override
    public List<String> list(String exception) {
        return new ArrayList<>(List.of(text(exception)));
    }

    @Override
    public Map<String, String> map(String exception) {
        return new HashMap<>(Map.of("key", text(exception)));
    }

    @Override
    public void nothing(String exception) {
        calls.incrementAndGet();
        switch (exception) {
            case "IllegalStateException" -> throw new IllegalStateException("sold out");
            case "SoldOut" -> throw new SoldOut("sold out");
            default -> { }
        }
    }

    @Override
    public StringValue message(StringValue exception) {
        return StringValue.of(text(exception.getValue()));
    }
}
