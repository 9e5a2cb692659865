// Package config loads and validates a server's settings.
//
// [Config] is filled from defaults, a YAML file, the environment and flags; a later source overrides an earlier one.
// setting.go lists the settings.
package config
