package qiao.shop;

import java.util.List;

/** Has the shop at an address run steps, and ignores the body of the reply. */
public interface Caller {
    void call(String address, List<Step> steps);
}
