package dunlin

// Property is a user property, an attribute or an HTTP header field.
type Property struct {
	Name  string
	Value string
}

// Properties is an ordered list that may contain a name more than once.
type Properties []Property

// Get returns the first value with exactly this name, and whether there is one.
func (p Properties) Get(name string) (string, bool) {
	for _, property := range p {
		if property.Name == name {
			return property.Value, true
		}
	}
	return "", false
}
