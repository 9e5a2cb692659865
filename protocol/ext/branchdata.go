package ext

import "strings"

// Guarded reports whether the application data of an AT branch promises that Java either undoes its record exactly or
// fails to read it.
func Guarded(applicationData string) bool {
	return strings.Contains(applicationData, `"qiao-guarded":true`)
}

// WithoutOrigin returns the application data with which any service takes a missing undo record for undone. A resource
// of the application's own keeps its data.
func WithoutOrigin(applicationData string) string {
	if strings.HasPrefix(applicationData, `{"qiao-origin":`) {
		return ""
	}
	return applicationData
}
