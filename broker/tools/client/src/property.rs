//! MQTT 5 properties on the command line: `-D COMMAND NAME VALUE`.

use std::num::{NonZeroU16, NonZeroU32};

use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches};
use dunlin_codec::{PacketType, Properties, PropertiesBuf, Property, PropertyContext};

/// Arguments of each `-D` option: the packet type, and the name and value of the property.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PropertyArguments(Vec<Vec<String>>);

const ID: &str = "property";

impl PropertyArguments {
    /// Returns the properties for a packet type such as `connect`, `publish` or `subscribe`, or for the `will` message.
    ///
    /// # Errors
    /// If a property is unknown, has an invalid value, or is not allowed in this packet.
    pub(crate) fn for_command(&self, command: &str) -> Result<PropertiesBuf, String> {
        let context = match command {
            "connect" => PropertyContext::Packet(PacketType::Connect),
            "publish" => PropertyContext::Packet(PacketType::Publish),
            "subscribe" => PropertyContext::Packet(PacketType::Subscribe),
            "unsubscribe" => PropertyContext::Packet(PacketType::Unsubscribe),
            _ => PropertyContext::Will,
        };
        let mut properties = PropertiesBuf::new();
        for argument in self.0.iter().filter(|argument| argument[0] == command) {
            let invalid = |why: String| format!("-D {}: {why}", argument.join(" "));
            let property = property(&argument[1..]).map_err(invalid)?;
            let pushed = properties.push(property);
            pushed.map_err(|error| invalid(error.to_string()))?;
            Properties::parse(properties.as_properties().as_bytes(), context)
                .map_err(|error| invalid(error.to_string()))?;
        }
        Ok(properties)
    }

    /// Checks that all properties belong to one of the packet types in `commands`.
    ///
    /// # Errors
    /// If a property belongs to a packet that this tool doesn't send.
    pub(crate) fn check(&self, commands: &[&str]) -> Result<(), String> {
        let mut arguments = self.0.iter();
        match arguments.find(|argument| !commands.contains(&&*argument[0])) {
            Some(argument) => Err(format!(
                "-D {}: a property must belong to one of: {}",
                argument.join(" "),
                commands.join(", ")
            )),
            None => Ok(()),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

fn property(words: &[String]) -> Result<Property<'_>, String> {
    let (name, value) = (words[0].as_str(), words[1].as_str());
    let u32_value = || {
        value
            .parse::<u32>()
            .map_err(|_| format!("{value} is not a number"))
    };
    let flag = || match value {
        "0" => Ok(false),
        "1" => Ok(true),
        _ => Err(format!("{value} is neither 0 nor 1")),
    };
    if let ("user-property", Some(second)) = (name, words.get(2)) {
        return Ok(Property::UserProperty(value, second));
    }
    if name == "user-property" || words.len() > 2 {
        return Err(
            "a user property needs a name and a value, other properties need only a value".into(),
        );
    }
    let zero_error = || "0 is not allowed".to_owned();
    let u16_value =
        || u16::try_from(u32_value()?).map_err(|_| format!("{value} is greater than 65,535"));
    Ok(match name {
        "payload-format-indicator" => Property::PayloadFormatIndicator(flag()?),
        "message-expiry-interval" => Property::MessageExpiryInterval(u32_value()?),
        "content-type" => Property::ContentType(value),
        "response-topic" => Property::ResponseTopic(value),
        "correlation-data" => Property::CorrelationData(value.as_bytes()),
        "subscription-identifier" => Property::SubscriptionIdentifier(u32_value()?),
        "session-expiry-interval" => Property::SessionExpiryInterval(u32_value()?),
        "authentication-method" => Property::AuthenticationMethod(value),
        "authentication-data" => Property::AuthenticationData(value.as_bytes()),
        "request-problem-information" => Property::RequestProblemInformation(flag()?),
        "request-response-information" => Property::RequestResponseInformation(flag()?),
        "will-delay-interval" => Property::WillDelayInterval(u32_value()?),
        "receive-maximum" => {
            Property::ReceiveMaximum(NonZeroU16::new(u16_value()?).ok_or_else(zero_error)?)
        }
        "topic-alias-maximum" => Property::TopicAliasMaximum(u16_value()?),
        "maximum-packet-size" => {
            Property::MaximumPacketSize(NonZeroU32::new(u32_value()?).ok_or_else(zero_error)?)
        }
        _ => return Err(format!("{name} is not a property that a client can set")),
    })
}

impl clap::Args for PropertyArguments {
    fn augment_args(command: Command) -> Command {
        command.arg(
            Arg::new(ID)
                .short('D')
                .long("property")
                .num_args(3..=4)
                .action(ArgAction::Append)
                .value_names(["COMMAND", "NAME", "VALUE"])
                .help_heading("MQTT 5")
                .help("Add a property to a packet. Examples: -D publish content-type text/plain, -D publish user-property color red"),
        )
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for PropertyArguments {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let argument = matches.get_occurrences::<String>(ID).into_iter().flatten();
        Ok(Self(
            argument.map(|words| words.cloned().collect()).collect(),
        ))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn argument(words: &str) -> PropertyArguments {
        PropertyArguments(vec![words.split(' ').map(str::to_owned).collect()])
    }

    #[test]
    fn properties_are_assigned_to_their_packets() {
        let properties = argument("publish user-property colour red");
        let publish = properties.for_command("publish").expect("good");
        let pairs: Vec<_> = publish.as_properties().user_properties().collect();
        assert_eq!(pairs, [("colour", "red")]);
        assert!(
            properties
                .for_command("connect")
                .expect("none")
                .as_properties()
                .is_empty()
        );
        assert!(properties.check(&["connect"]).is_err());
    }

    #[test]
    fn errors_quote_the_invalid_property() {
        for words in [
            "publish colour red",
            "publish message-expiry-interval soon",
            "publish will-delay-interval 5",
            "publish user-property colour",
            "publish content-type a b",
            "connect receive-maximum 0",
        ] {
            let properties = argument(words);
            let command = words.split(' ').next().unwrap_or_default();
            let error = properties.for_command(command).expect_err(words);
            assert!(error.contains(words), "{error}");
        }
    }
}
