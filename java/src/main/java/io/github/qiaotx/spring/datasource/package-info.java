/**
 * Finds the application's data sources, and attaches the lock queue and the checks to them. Start reading at
 * {@code DataSources}.
 */
package io.github.qiaotx.spring.datasource;
