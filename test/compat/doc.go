// Package compat compares Qiao's coordinator with Seata's, from the point of view of Java clients of many versions.
//
// The tests fetch each version of the client from Maven, and run it unmodified through one scripted scenario, both on
// `qiao server` and on the Java coordinator. Each client's observations are stored under testdata/, and every
// difference must have an explanation. The tests also generate the table in test/compat/README.md. "make compat" runs
// them in full, and "make integration" runs a short form.
package compat
