// Package upgrade holds this version to what earlier releases promised.
// Job: compare the packages, commands, settings and metrics that users were offered
// with those of this version, and open what earlier releases stored.
// Owner: its own tests; testdata has a directory for each format of stored data, and testdata/releases one for each release.
// It must not know: how anything is implemented.
package upgrade
