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

// LocksOnlyData is the application data of an AT branch that only holds row locks, and never has an undo record. It is
// Guarded and has no origin, so any service on the database can finish it.
const LocksOnlyData = `{"qiao-locks-only":true,"qiao-guarded":true}`

// LocksOnly reports whether a branch was registered with LocksOnlyData.
func LocksOnly(applicationData string) bool {
	return strings.Contains(applicationData, `"qiao-locks-only":true`)
}
