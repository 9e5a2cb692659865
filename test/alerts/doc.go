// Package alerts tests the rules of script/monitoring on the metrics of a real server and of the real SDK.
//
// Each incident runs in virtual time with default settings. Its scrapes are recorded, and promtool evaluates the rules
// on them. The package is a module of its own, so that Qiao imposes no version of OpenTelemetry's exporter on applications.
package alerts
