package undo

import (
	"encoding/hex"
	"encoding/json"
	"strconv"
	"strings"
)

// plainJSONPlaceholder is the placeholder for a JSON document that MySQL parses without loss.
const plainJSONPlaceholder = "CAST(? AS JSON)"

// jsonPlaceholder returns the SQL expression that stands for a JSON document in a MySQL statement. The expression has one
// placeholder, for the document's text.
//
// MySQL's JSON parser does not read every number exactly. For example, 109.98899999999999 becomes 109.989, and the
// DECIMAL 9.90 becomes 9.9. The expression uses JSON_SET to overwrite each such number with an exact SQL literal.
func jsonPlaceholder(text string) string {
	var b strings.Builder
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	_ = eachNumber(decoder, "$", func(path, number string) { // the database will report invalid JSON
		if literal := numberLiteral(number); literal != "" {
			b.WriteString(", _utf8mb4 x'" + hex.EncodeToString([]byte(path)) + "', " + literal) // The path is in hexadecimal, so it needs no escaping.
		}
	})
	if b.Len() == 0 {
		return plainJSONPlaceholder
	}
	return "JSON_SET(" + plainJSONPlaceholder + b.String() + ")"
}

// eachNumber calls visit for each number in the decoder's next value, with the number's path in MySQL's syntax, such as
// $."a"[0].
func eachNumber(decoder *json.Decoder, path string, visit func(path, number string)) error {
	token, err := decoder.Token()
	if err != nil {
		return err
	}
	if number, ok := token.(json.Number); ok {
		visit(path, number.String())
	}
	opened, ok := token.(json.Delim)
	if !ok {
		return nil
	}
	for i := 0; decoder.More(); i++ {
		step := "[" + strconv.Itoa(i) + "]"
		if opened == '{' {
			key, err := decoder.Token()
			if err != nil {
				return err
			}
			quoted, err := json.Marshal(key)
			if err != nil {
				return err
			}
			step = "." + string(quoted)
		}
		if err := eachNumber(decoder, path+step, visit); err != nil {
			return err
		}
	}
	_, err = decoder.Token() // the closing bracket or brace
	return err
}

const (
	// MySQL's JSON parser reads a number exactly if it has at most exactDigits digits, and is scaled by a power of ten
	// between -exactPower and exactPower.
	exactDigits = 15
	exactPower  = 22
)

// numberLiteral converts a number from a JSON document to an SQL literal of the right type, DECIMAL or DOUBLE. It
// returns "" if MySQL's JSON parser reads the number exactly.
func numberLiteral(number string) string {
	mantissa, exponent, scientific := strings.Cut(number, "e")
	whole, fraction, fractional := strings.Cut(strings.TrimPrefix(mantissa, "-"), ".")
	switch {
	case scientific: // only a DOUBLE is printed with an exponent
	case !fractional && fitsInteger(number):
		return ""
	case number != plainDouble(number):
		return "CAST('" + number + "' AS DECIMAL(" + strconv.Itoa(len(whole)+len(fraction)) + "," + strconv.Itoa(len(fraction)) + "))"
	}
	// The number is a DOUBLE. It needs a literal only if it is beyond the limits of
	// the parser.
	power, _ := strconv.Atoi(exponent) // 0 if there is no exponent
	power -= len(fraction)
	significantDigits := len(strings.TrimLeft(whole+fraction, "0"))
	if significantDigits <= exactDigits && -exactPower <= power && power <= exactPower {
		return ""
	}
	if !scientific {
		number += "e0" // without an exponent, the literal would be a DECIMAL
	}
	return number
}

func fitsInteger(number string) bool {
	if _, err := strconv.ParseInt(number, 10, 64); err == nil {
		return true
	}
	_, err := strconv.ParseUint(number, 10, 64)
	return err == nil
}

// plainDouble returns the text that MySQL prints for a number in a JSON document, if the number is a DOUBLE that is
// neither very large nor very small. A number that was printed differently, such as 9.90, must be a DECIMAL.
func plainDouble(number string) string {
	f, _ := strconv.ParseFloat(number, 64) // On overflow f is infinite, and its text matches no number.
	text := strconv.FormatFloat(f, 'f', -1, 64)
	if !strings.Contains(text, ".") {
		text += ".0"
	}
	return text
}
