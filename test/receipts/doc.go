// Package receipts is empty. It exists because packages keep their import paths (see docs/packages.md). Its tests are
// the files test/system/receipts_*.
package receipts
