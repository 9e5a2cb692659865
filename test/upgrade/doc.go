// Package upgrade holds this version to what earlier releases promised.
// Its job is to compare the packages, commands, settings and metrics that users were offered with those of this
// version, and open what earlier releases stored. testdata has a directory for each format of stored data, and
// stored-by-COMMIT for what a later release wrote in one. testdata/releases has what each release offered.
package upgrade
