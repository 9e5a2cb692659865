package io.github.qiaotx.spring.sql;

import java.util.Locale;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Works on the text of SQL, where a full parse is unnecessary or too slow. */
public final class Names {
    private static final int MAX_SHOWN = 400;
    private static final String TABLE = "([^\\s(,;]++)";
    private static final Pattern WRITE = Pattern.compile(
            "(?:\\s++|/\\*.{0,1000}?\\*/|--[^\\n]*+){0,20}+(?:INSERT|REPLACE|UPDATE|DELETE|MERGE)\\s++"
                    + "(?:(?:LOW_PRIORITY|IGNORE|INTO|FROM|ONLY|\\w++(?=\\s++FROM\\s))\\s++){0,4}+" + TABLE,
            Pattern.CASE_INSENSITIVE | Pattern.DOTALL);
    private static final Pattern FROM = Pattern.compile(" FROM " + TABLE);
    private static final Pattern LITERAL = Pattern.compile("'(?:[^'\\\\]++|\\\\.?|'')*+(?:'|$)|\\b\\d++\\b");

    private Names() {}

    /** Returns the name of a table or column in lower case and without quotes, so that its spellings are equal. */
    public static String normalize(String name) {
        return name.replace("`", "").replace("\"", "").toLowerCase(Locale.ROOT);
    }

    /** Returns the normalized name of the first table that a statement writes to. It is empty for a query. */
    public static Optional<String> writtenTable(String sql) {
        Matcher write = WRITE.matcher(sql);
        return write.lookingAt() ? Optional.of(normalize(write.group(1))) : Optional.empty();
    }

    /** Returns the table of a query that Seata has generated, as the query spells it. */
    public static Optional<String> queriedTable(String sql) {
        Matcher from = FROM.matcher(sql);
        return from.find() ? Optional.of(from.group(1)) : Optional.empty();
    }

    /** Returns a statement for use in a message: on one line, and without its literals, which may be secret. */
    public static String withoutValues(String sql) {
        String start = sql.substring(0, Math.min(sql.length(), 4 * MAX_SHOWN));
        String text =
                LITERAL.matcher(start).replaceAll("?").replaceAll("\\s+", " ").trim();
        if (text.length() <= MAX_SHOWN) {
            return text;
        }
        // An ORM lists every column, so the table and the condition are at the end.
        return text.substring(0, MAX_SHOWN / 2) + " ... " + text.substring(text.length() - MAX_SHOWN / 2);
    }
}
