// Package alerts tests the Prometheus alerting rules in script/monitoring against the metrics of a real server and the
// real SDK.
//
// Each test simulates an incident in virtual time with default settings. It records the scraped metrics, and promtool
// evaluates the rules on them. The package is a separate Go module, so that Qiao does not force a version of
// OpenTelemetry's exporter on applications.
package alerts
