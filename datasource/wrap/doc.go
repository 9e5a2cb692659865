// Package wrap has what the driver wrappers of AT and XA share: calling a driver as database/sql would, rows with a
// close hook, buffered rows, and common errors.
package wrap
