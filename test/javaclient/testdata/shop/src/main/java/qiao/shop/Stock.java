package qiao.shop;

/** The row of one database from which all orders take items. Its bean is named like the database. */
public interface Stock {
    String TAKE = "UPDATE stock SET taken = taken + 1 WHERE id = 1";

    void take();
}
