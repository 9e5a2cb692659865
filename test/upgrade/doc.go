// Package upgrade checks that the current version is backward compatible with earlier releases.
//
// The tests compare the packages, commands, settings and metrics of each release, as recorded in testdata/releases,
// with those of the current version. They also open data that earlier releases stored. testdata has a directory for
// each storage format, and a directory stored-by-COMMIT for data that a later release wrote in an existing format.
package upgrade
