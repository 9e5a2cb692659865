package compress

// Name returns the name that Seata's settings use for the compressor id, or "unknown".
func Name(id byte) string {
	m, _ := methodOf(id)
	return m.name
}
