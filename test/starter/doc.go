// Package starter is empty. It exists because packages keep their import paths (see docs/packages.md). Its tests are
// the files test/javaclient/starter_*.
package starter
