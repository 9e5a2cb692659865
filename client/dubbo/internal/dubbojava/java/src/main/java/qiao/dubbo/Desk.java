package qiao.dubbo;

import com.google.protobuf.StringValue;
import java.util.List;
import java.util.Map;

/** Has a method for each kind of reply. Each method throws the exception that its argument names, if any. */
public interface Desk {
    String text(String exception);

    long number(String exception);

    List<String> list(String exception);

    Map<String, String> map(String exception);

    /** Dubbo sends only the exceptions that an interface declares, and those of the JDK. */
    void nothing(String exception) throws JavaDesk.SoldOut;

    StringValue message(StringValue exception);
}
