package schemaformat

// parseWith parses a schema whose references are given as a name followed by a text.
func parseWith(schemaType Type, text string, namesAndTexts ...string) (*Schema, error) {
	source := Source{Type: schemaType, Text: text}
	texts := make(map[string]string)
	for i := 0; i < len(namesAndTexts); i += 2 {
		name := namesAndTexts[i]
		texts[name] = namesAndTexts[i+1]
		source.References = append(source.References, Reference{name, name, 1})
	}
	return Parse(source, func(r Reference) (Source, error) {
		return Source{Type: schemaType, Text: texts[r.Subject]}, nil
	})
}
