/**
 * Detects lost updates in code that loads a row and saves it. It remembers the values that queries return, compares
 * them with Seata's before image of each write, and lets the queries that lead to saves take turns at their rows.
 *
 * <p>{@code CheckingConnection} observes the statements, and {@code Save} makes the decisions. Start reading there.
 */
package io.github.qiaotx.spring.save;
