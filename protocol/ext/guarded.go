package ext

import "strings"

// Guarded reports whether the application data of an AT branch promises that Java either undoes its record exactly or
// fails to read it.
func Guarded(applicationData string) bool {
	return strings.Contains(applicationData, `"qiao-guarded":true`)
}
