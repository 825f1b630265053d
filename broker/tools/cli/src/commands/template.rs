//! `dunlin template test`: renders templates for a sample message.

mod configured;
mod sample;

use dunlin_config::remote_systems::foreign_placeholder_warning;
use dunlin_config::schema::text_file::read_text;
use dunlin_sdk::template::{Escape, Input, ParseError, Scope, Template};

use self::sample::Sample;
use super::output::print_line;
use crate::arguments::{ResultKind, TemplateCommand, TemplateTest};
use crate::error::{Context, Error, Result, bail, format_err};

/// Runs `dunlin template`.
///
/// # Errors
/// A file or template is invalid, or the message would be rejected.
pub fn template(TemplateCommand::Test(options): &TemplateCommand) -> Result<()> {
    let (sample, config) = (Sample::new(&options.sample)?, options.config.as_deref());
    if let Some(name) = &options.webhook {
        configured::webhook(config, name, &sample)
    } else if let Some(name) = &options.connector {
        configured::print_rendered_connector_templates(config, name, &sample)
    } else if let Some(path) = &options.template_file {
        let text = read_text(path).context(path.display())?;
        test(text.trim_end_matches('\n'), options, &sample)
    } else {
        test(
            options.template.as_deref().unwrap_or_default(),
            options,
            &sample,
        )
    }
}

fn test(text: &str, options: &TemplateTest, sample: &Sample<'_>) -> Result<()> {
    if let Some(warning) = foreign_placeholder_warning(text) {
        eprintln!("warning: {warning}");
    }
    let mut scope = Scope::default();
    if let Some(filter) = &options.filter {
        if !sample.matches(filter)? {
            bail!(
                "the topic of the sample message doesn't match --filter {filter}; set a matching topic with --topic"
            );
        }
        scope = scope.with_filter(filter);
    }
    if options.split.is_some() {
        scope = scope.with_item();
    }
    let template = Template::parse_in(text, scope).map_err(argument_error("template"))?;
    let escape = options.kind.map_or(template.implied_escape(), escape_for);
    template.check(escape).map_err(argument_error("template"))?;
    let show = |input: &Input<'_>| {
        let mut result = Vec::new();
        let rendered = template.render(input, escape, &mut result);
        rendered.context("the message would be rejected")?;
        print_line(result)
    };

    let input = sample.input();
    let Some(split) = &options.split else {
        return show(&input);
    };
    let split = Template::parse(split).map_err(argument_error("--split"))?;
    let items = split.items_in(&input).context("--split")?;
    items.iter().enumerate().try_for_each(|(index, item)| {
        let input = input
            .for_item(index, &item.value)
            .with_key(item.key.as_deref());
        show(&input).map_err(|error| format_err!("{error} (index {index})"))
    })
}

fn escape_for(kind: ResultKind) -> Escape {
    match kind {
        ResultKind::Text => Escape::None,
        ResultKind::Json => Escape::Json,
        ResultKind::Topic => Escape::Topic,
        ResultKind::Url => Escape::Url,
        ResultKind::Header => Escape::Header,
    }
}

/// Returns a function that prefixes an error with the name of its argument.
fn argument_error(argument: &str) -> impl Fn(ParseError) -> Error {
    move |error| format_err!("{argument}: {}", error.to_string().trim_end())
}
