package io.github.qiaotx.spring.sql;

import com.alibaba.druid.sql.ast.SQLExpr;
import com.alibaba.druid.sql.ast.expr.SQLBetweenExpr;
import com.alibaba.druid.sql.ast.expr.SQLBinaryOpExpr;
import com.alibaba.druid.sql.ast.expr.SQLCaseExpr;
import com.alibaba.druid.sql.ast.expr.SQLCastExpr;
import com.alibaba.druid.sql.ast.expr.SQLIdentifierExpr;
import com.alibaba.druid.sql.ast.expr.SQLInListExpr;
import com.alibaba.druid.sql.ast.expr.SQLMethodInvokeExpr;
import com.alibaba.druid.sql.ast.expr.SQLNotExpr;
import com.alibaba.druid.sql.ast.expr.SQLPropertyExpr;
import com.alibaba.druid.sql.ast.expr.SQLQueryExpr;
import com.alibaba.druid.sql.ast.expr.SQLUnaryExpr;
import com.alibaba.druid.sql.ast.expr.SQLVariantRefExpr;
import io.github.qiaotx.spring.sql.Write.Effect;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.OptionalInt;
import java.util.function.Predicate;
import java.util.regex.Pattern;

/** Classifies the right side of an assignment. */
final class DruidExpressions {
    private static final Pattern CLOCK = Pattern.compile(
            "(now|sysdate|curdate|current_(timestamp|date|time)|(utc|unix)_timestamp|localtimestamp)\\s*(\\(\\d?\\))?",
            Pattern.CASE_INSENSITIVE);

    private static final String NULL_DEFAULTS = "coalesce|ifnull|nvl";

    private DruidExpressions() {}

    /**
     * Returns the effect of assigning an expression.
     *
     * @param prepared whether the statement has parameters. If it has none, the application may have formatted its
     *     values as literals.
     */
    static Effect effectOf(SQLExpr expression, boolean prepared) {
        if (CLOCK.matcher(expression.toString()).matches()) {
            return Effect.CLOCK;
        }
        if (mayYieldArgument(expression)) {
            return Effect.VALUE;
        }
        if (contains(expression, DruidExpressions::readsRow)) {
            return Effect.HARMLESS;
        }
        return prepared && !contains(expression, DruidExpressions::isArgument) ? Effect.CONSTANT : Effect.VALUE;
    }

    /**
     * Returns whether an expression can replace all or a part of the old value by an argument, although it may mention
     * the column. Examples are {@code COALESCE(?, n)}, {@code CASE id WHEN ? THEN ? ELSE n END} and
     * {@code JSON_SET(doc, '$.n', ?)}.
     */
    private static boolean mayYieldArgument(SQLExpr expression) {
        List<SQLExpr> operands = operands(expression);
        String function = functionName(expression);
        if (function.matches("jsonb?_(set|replace)")) {
            return !contains(operands.get(operands.size() - 1), DruidExpressions::readsRow);
        }
        if (function.matches(NULL_DEFAULTS)) {
            return mayYieldArgument(operands.get(0));
        }
        if (function.equals("if")) {
            return operands.stream().skip(1).anyMatch(DruidExpressions::mayYieldArgument);
        }
        if (expression instanceof SQLCaseExpr) {
            return results((SQLCaseExpr) expression).stream().anyMatch(DruidExpressions::mayYieldArgument);
        }
        return contains(expression, DruidExpressions::isArgument) && !contains(expression, DruidExpressions::readsRow);
    }

    /** Returns the JDBC index of the parameter in {@code COALESCE(?, n)}, which leaves n alone if it is null. */
    static OptionalInt optionalParameter(SQLExpr expression) {
        List<SQLExpr> operands = operands(expression);
        return functionName(expression).matches(NULL_DEFAULTS)
                        && operands.size() == 2
                        && isParameter(operands.get(0))
                        && readsRow(operands.get(1))
                ? OptionalInt.of(((SQLVariantRefExpr) operands.get(0)).getIndex() + 1)
                : OptionalInt.empty();
    }

    static boolean isParameter(SQLExpr expression) {
        return expression instanceof SQLVariantRefExpr
                && ((SQLVariantRefExpr) expression).getName().equals("?");
    }

    /** Returns whether an expression is a parameter, or a value that an upsert was meant to insert. */
    private static boolean isArgument(SQLExpr expression) {
        return expression instanceof SQLVariantRefExpr
                || functionName(expression).matches("values?");
    }

    private static boolean readsRow(SQLExpr expression) {
        return expression instanceof SQLIdentifierExpr
                || expression instanceof SQLPropertyExpr
                || expression instanceof SQLQueryExpr;
    }

    private static boolean contains(SQLExpr expression, Predicate<SQLExpr> test) {
        return test.test(expression)
                || (!isArgument(expression) && operands(expression).stream().anyMatch(part -> contains(part, test)));
    }

    @SuppressWarnings("deprecation") // Druid 1.1 has no getArguments
    private static List<SQLExpr> operands(SQLExpr expression) {
        if (expression instanceof SQLBinaryOpExpr) {
            return Arrays.asList(((SQLBinaryOpExpr) expression).getLeft(), ((SQLBinaryOpExpr) expression).getRight());
        }
        if (expression instanceof SQLMethodInvokeExpr) {
            return ((SQLMethodInvokeExpr) expression).getParameters();
        }
        if (expression instanceof SQLUnaryExpr) {
            return Collections.singletonList(((SQLUnaryExpr) expression).getExpr());
        }
        if (expression instanceof SQLNotExpr) {
            return Collections.singletonList(((SQLNotExpr) expression).getExpr());
        }
        if (expression instanceof SQLInListExpr) {
            return Collections.singletonList(((SQLInListExpr) expression).getExpr());
        }
        if (expression instanceof SQLBetweenExpr) {
            return Collections.singletonList(((SQLBetweenExpr) expression).getTestExpr());
        }
        if (expression instanceof SQLCastExpr) {
            return Collections.singletonList(((SQLCastExpr) expression).getExpr());
        }
        if (expression instanceof SQLCaseExpr) {
            List<SQLExpr> operands = results((SQLCaseExpr) expression);
            ((SQLCaseExpr) expression).getItems().forEach(item -> operands.add(item.getConditionExpr()));
            operands.add(((SQLCaseExpr) expression).getValueExpr()); // may be null, which has no operands
            return operands;
        }
        return Collections.emptyList();
    }

    private static List<SQLExpr> results(SQLCaseExpr choice) {
        List<SQLExpr> results = new ArrayList<>();
        choice.getItems().forEach(item -> results.add(item.getValueExpr()));
        if (choice.getElseExpr() != null) {
            results.add(choice.getElseExpr());
        }
        return results;
    }

    private static String functionName(SQLExpr expression) {
        return expression instanceof SQLMethodInvokeExpr
                ? String.valueOf(((SQLMethodInvokeExpr) expression).getMethodName())
                        .toLowerCase(Locale.ROOT)
                : "";
    }
}
