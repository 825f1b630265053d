//! Tests of the template language.

mod arithmetic;
mod decoding;
mod injection;
mod items;
mod language;
mod sparkplug;

use dunlin_sdk::{
    connector::Message,
    template::{Escape, Input, RenderError, Template},
};

/// Renders a template that is valid for the kind of result.
fn render(text: &str, escape: Escape, message: &Message) -> Result<String, RenderError> {
    let template = Template::parse(text).expect("a valid template");
    template.check(escape).expect("a suitable template");
    let mut buffer = b"before".to_vec();
    let result = template.render(&Input::new(message), escape, &mut buffer);
    let rendered = buffer.strip_prefix(b"before").expect("the old contents");
    assert!(result.is_ok() || rendered.is_empty());
    result.map(|()| String::from_utf8_lossy(rendered).into_owned())
}
